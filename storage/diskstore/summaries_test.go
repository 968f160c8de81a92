package diskstore

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
)

// largeStore returns a closed store that is too large to be read at a start, and has a held state.
func largeStore(t *testing.T) *Store {
	s := testStore(t, 0)
	for i := range 2 * verifyAtOpenMemTablesMax * engine.MemTableBytesMin / 100_000 {
		batch := storage.Batch{Writes: []storage.Write{{Key: fmt.Append(nil, "large", i), Value: make([]byte, 3000)}}}
		for k := range 100 {
			batch.Writes = append(batch.Writes, storage.Write{Key: fmt.Append(nil, i, "/", k), Value: make([]byte, 1000)})
		}
		if i == 10 {
			batch.Hold = storage.HoldThis
		}
		mustSave(t, s, batch)
	}
	must(t, s.Close())
	return s
}

func TestOpenOnlyReadsTheKeysOfALargeCopy(t *testing.T) {
	before := largeStore(t)
	copied := mustOpen(t, copyStore(t, before.opts))
	require.True(t, copied.VerifiedAtOpen())
	original := mustOpen(t, before.opts)
	require.False(t, original.VerifiedAtOpen())
	require.Equal(t, copied.stateSummary, original.stateSummary)
	require.Equal(t, copied.heldSummary, original.heldSummary)
}

// An earlier program changes the state, and leaves the summaries as they are.
func TestOutdatedSummariesAreComputedAgain(t *testing.T) {
	s := mustOpen(t, largeStore(t).opts)
	outdated := savedSummaries{lastStateChangeGroup: s.meta.lastStateChangeGroup, state: s.stateSummary, held: s.heldSummary}
	mustSave(t, s, storage.Batch{Writes: []storage.Write{{Key: []byte("new"), Value: bytes.Repeat([]byte{1}, 10)}}})
	must(t, s.commit(s.stagingVersion(), []storage.Write{outdated.entry()}), s.Close())
	reopened := mustOpen(t, s.opts)
	require.True(t, reopened.VerifiedAtOpen())
	require.Equal(t, s.stateSummary, reopened.stateSummary)
}
