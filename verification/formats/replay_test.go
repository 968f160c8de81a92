package formats

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore"
)

// TestDirectoriesOpen compares each replica with replayed.json. That only tests a replay if no directory has the effects
// of these requests. Replica 3 was down, and gets them from the others.
func TestLogsHaveUnexecutedRequests(t *testing.T) {
	forEachFixture(t, "replayed.json", func(t *testing.T, f fixture) {
		all := map[string]int{"call": 5, "transaction": 10, "claim": 3, "increment": 2, "add": 1}
		if f.hasLevel4() { // see useLevel4 in ./writer
			all["call"]++
			all["transaction"] += 2
		}
		for name, want := range map[string]map[string]int{"n1": all, "n2": all, "n3": {}} {
			store := openStore(t, f, name)
			require.Equal(t, want, countUnexecuted(t, store), name)
			require.NoError(t, storage.ScanValues(store, nil, nil, func(key, _ []byte) error {
				require.NotRegexp(t, "replay/(book|stamp|then)", string(key), name)
				return nil
			}))
		}
	})
}

// Later format levels give these requests another meaning. A replay of level 2 must keep this one.
func TestLevel2HasLeftPartialEffects(t *testing.T) {
	got := map[string]string{}
	for _, e := range recorded[[]entry](t, openFixture(t, "ac75e43e"), "replayed.json") {
		got[string(e.Key)] = fmt.Sprintf("%.30s, version %d", bytes.Trim(e.Value, "\x00"), e.Version)
	}
	delete(got, "replay/stamp") // the time of its call
	require.Equal(t, map[string]string{
		"replay/book": `{"Free":3,"Reserved":2}, version 2`,
		"replay/then": "written, version 1",
		// The other operations of a transaction take effect: replay/job is gone, although replay/running is missing.
		"replay/before-text": "written, version 1",
		"replay/text":        "no number, version 1",
		"replay/after-text":  "written, version 1",
		"replay/long":        ", version 1",
		"replay/after-limit": "written, version 1",
		// Numbers wrap around.
		"replay/incremented":    "-9223372036854775808, version 2",
		"replay/added":          "-9223372036854775808, version 2",
		"replay/in-txn":         "-9223372036854775807, version 2",
		"replay/after-overflow": "written, version 1",
		// A claim takes a version.
		"replay/claimed": "disturbed, version 4",
		"replay/updated": "updated, version 5",
	}, got)
}

func openStore(t *testing.T, f fixture, replica string) *diskstore.Store {
	dir := t.TempDir()
	files, err := fs.Sub(f, "cluster/"+replica+"/data")
	require.NoError(t, err)
	require.NoError(t, os.CopyFS(dir, files))
	id, err := diskstore.ReadIdentity(dir)
	require.NoError(t, err)
	store, err := diskstore.Open(diskstore.Options{Dir: dir, Identity: id})
	require.NoError(t, err)
	t.Cleanup(func() { store.Close() })
	return store
}

// countUnexecuted counts the requests of a log that have no executed mark, by their kinds.
func countUnexecuted(t *testing.T, store *diskstore.Store) map[string]int {
	unexecuted := map[epaxos.InstanceID]*epaxos.Command{}
	require.NoError(t, store.Groups(func(_ uint64, body []byte) error {
		group, err := wire.DecodeGroup(bytes.Clone(body))
		require.Nil(t, group.ExecutedPrefix, "a truncation replaces marks")
		for _, r := range group.Records {
			if r.Command != nil {
				unexecuted[r.ID] = r.Command
			}
		}
		for _, id := range group.Executed {
			delete(unexecuted, id)
		}
		return err
	}))
	counts := map[string]int{}
	for _, command := range unexecuted {
		for _, r := range command.Requests {
			_, _, isCall := wire.DecodeCall(r.Payload)
			switch op, _ := wire.DecodeOp(r.Payload); {
			case isCall:
				counts["call"]++
			case op.Kind == wire.OpIncrement:
				counts["increment"]++
			case op.Kind == wire.OpAdd:
				counts["add"]++
			case op.Kind == wire.OpTxn:
				counts["transaction"]++
				if len(op.Else) > 0 && op.Else[0].Kind == wire.OpClaim {
					counts["claim"]++
				}
			}
		}
	}
	return counts
}
