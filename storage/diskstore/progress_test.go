package diskstore

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/verification/poll"
)

func numberedWrites(count int) (writes []storage.Write, bytes uint64) {
	for i := range count {
		w := storage.Write{Key: fmt.Appendf(nil, "key %04d", i), Value: make([]byte, 1+i%2*storage.LargeValueBytesMin)}
		writes = append(writes, w)
		bytes += uint64(len(w.Key) + len(w.Value))
	}
	return writes, bytes
}

// Both passes of a merge must report each key, so that the time between two reports does not grow with the merge.
func TestMergeReportsItsProgress(t *testing.T) {
	const count = 500
	s := testStore(t, 0)
	writes, bytes := numberedWrites(count)
	require.NoError(t, s.Stage(writes, []byte("note")))
	var mu sync.Mutex
	var copied []uint64
	s.opts.OnProgress = func() {
		mu.Lock()
		defer mu.Unlock()
		if progress := s.MergeProgress(); progress.TotalBytes == bytes {
			copied = append(copied, progress.CopiedBytes)
		}
	}
	mustSave(t, s, storage.Batch{Merge: true})

	mu.Lock()
	defer mu.Unlock()
	require.GreaterOrEqual(t, slices.IndexFunc(copied, func(bytes uint64) bool { return bytes > 0 }), count)
	require.True(t, slices.IsSorted(copied))
	require.Equal(t, bytes, copied[len(copied)-1])
	require.Len(t, slices.Compact(copied), 1+count)
	require.Zero(t, s.MergeProgress())
}

func TestSavesReportProgressAndReadsDoNot(t *testing.T) {
	const count = 500
	s := testStore(t, 0)
	var reports atomic.Int64
	s.opts.OnProgress = func() { reports.Add(1) }
	writes, _ := numberedWrites(count)
	mustSave(t, s, storage.Batch{Writes: writes})
	require.Greater(t, reports.Swap(0), int64(count))

	_, found, err := s.Get(writes[1].Key)
	require.NoError(t, err)
	require.True(t, found)
	require.NoError(t, storage.ScanValues(s, nil, nil, func(_, _ []byte) error { return nil }))
	require.NoError(t, s.VerifyState())
	require.Zero(t, reports.Load())
}

// While a commit waits, each new table must count as progress.
func TestCompactionsCountAsProgress(t *testing.T) {
	s := testStore(t, 0)
	var reports atomic.Int64
	s.opts.OnProgress = func() { reports.Add(1) }
	defer s.watchCompactions(time.Millisecond)()
	version := uint64(0)
	poll.Until(t, "a new table to be reported", func() (any, bool) {
		version++ // the engine reports nothing itself, so only the tables that it flushes can count
		write := storage.Write{Key: []byte{prefixState}, Value: make([]byte, s.BatchBytesMax()/2)}
		require.NoError(t, s.db.Commit(versionOf(version, 0), []storage.Write{write}))
		return nil, reports.Load() > 0
	})
}
