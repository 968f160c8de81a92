package state_test

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/backup"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage/memstore"
)

// withoutVersions hides all optional interfaces of a machine.
type withoutVersions struct{ execution.StateMachine }

// Rules S13 and S15. The parts add up to the checksum of the state, however much they omit.
func TestPartsOfABackupSkipLongRuns(t *testing.T) {
	const tombstones = 100
	store := memstore.New(memstore.Options{})
	s := state.New(store)
	large := make([]byte, 400<<10) // more than a part
	s.Put(epaxos.SpaceState, "first", []byte("value"))
	for i := range tombstones {
		s.Put(epaxos.SpaceTombstones, fmt.Sprint("deleted", i), large)
		s.Put(epaxos.SpaceControl, fmt.Sprint("unknown", i), nil)
	}
	for i := range 100 {
		s.Put(epaxos.SpaceTimers, fmt.Sprint("timer", i), make([]byte, 10<<10))
	}
	stateChecksum, err := s.Unsaved().Checksum(store, 0)
	require.NoError(t, err)

	for name, test := range map[string]struct {
		machine execution.StateMachine
		format  uint32
		entries int
	}{
		"with versions":    {kv.Machine{}, wire.Format, 101},
		"without versions": {withoutVersions{kv.Machine{}}, wire.Format, 101 + tombstones},
		"level 4":          {kv.Machine{}, wire.FormatOfErasure - 1, 101 + 2*tombstones},
	} {
		source := state.BackupSource{Saved: store, Unsaved: s.Unsaved(), Machine: state.NewMachine(test.machine), Format: test.format}
		var file bytes.Buffer
		w := backup.NewWriter(&file)
		var checksum uint64
		var entries, positions int
		for part := (wire.SnapshotPart{}); !part.Last; {
			var omitted uint64
			part, omitted, err = source.Part(part.End())
			require.NoError(t, err)
			if entries == 0 {
				part.Header = &wire.SnapshotHeader{Members: wire.Members{Epoch: 1, Format: test.format, NextReplica: 1}}
			}
			checksum += backup.EntriesChecksum(part.Entries) + omitted
			entries += len(part.Entries)
			positions += min(len(part.OmittedThrough), 1)
			if name == "with versions" {
				_, err = w.Add(wire.AppendSnapshotPart(nil, &part))
				require.NoError(t, err)
			}
		}
		require.Equal(t, stateChecksum, checksum, name)
		require.Equal(t, test.entries, entries, name)
		if name == "with versions" {
			require.NoError(t, w.Finish())
			require.Positive(t, positions, "violation of boundedness: one part has read the whole run")
			require.NotRegexp(t, "deleted|unknown", file.String(), "violation of privacy: the file has a position")
		}
	}
}
