package diskstore

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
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
	var copied []uint64
	s.opts.OnProgress = func() {
		progress := s.MergeProgress()
		require.Equal(t, bytes, progress.TotalBytes)
		copied = append(copied, progress.CopiedBytes)
	}
	mustSave(t, s, storage.Batch{Merge: true})

	require.GreaterOrEqual(t, slices.IndexFunc(copied, func(bytes uint64) bool { return bytes > 0 }), count)
	require.True(t, slices.IsSorted(copied))
	require.Equal(t, bytes, copied[len(copied)-1])
	require.Len(t, slices.Compact(copied), 1+count)
	require.Zero(t, s.MergeProgress())
}

func TestSavesReportProgressAndReadsDoNot(t *testing.T) {
	const count = 500
	s, reports := testStore(t, 0), 0
	s.opts.OnProgress = func() { reports++ }
	writes, _ := numberedWrites(count)
	mustSave(t, s, storage.Batch{Writes: writes})
	require.Greater(t, reports, count)

	reports = 0
	_, found, err := s.Get(writes[1].Key)
	require.NoError(t, err)
	require.True(t, found)
	require.NoError(t, storage.ScanValues(s, nil, nil, func(_, _ []byte) error { return nil }))
	require.NoError(t, s.VerifyState())
	require.Zero(t, reports)
}
