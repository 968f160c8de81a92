package segment

import (
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

// logWithSegments returns a log in which each record fills a segment.
func logWithSegments(t *testing.T, count int) *Log {
	l, err := Create(Options{Dir: t.TempDir(), SegmentBytes: 4 << 10, Sparse: true})
	require.NoError(t, err)
	for range count {
		_, err := l.Append(0, make([]byte, 3<<10))
		require.NoError(t, err)
	}
	return l
}

func TestDropDoesNotWaitForRemovals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, disk := logWithSegments(t, 20), make(chan struct{})
		l.remover.removeFile = func(path string) error { <-disk; return os.Remove(path) }
		require.NoError(t, l.Drop(10))
		require.NoError(t, l.Drop(20))
		_, err := l.Append(0, make([]byte, 3<<10))
		require.NoError(t, err)

		close(disk)
		require.NoError(t, l.AwaitRemovals())
		require.NoFileExists(t, l.path(19))
		require.NoError(t, l.Close())
	})
}

func TestFailedRemovalIsReportedAndRepeatedByOpen(t *testing.T) {
	l := logWithSegments(t, 20)
	l.remover.removeFile = func(string) error { return syscall.EIO }
	_ = l.Drop(20) // the failure may come after it has returned
	require.ErrorIs(t, l.AwaitRemovals(), syscall.EIO)
	require.ErrorIs(t, l.Drop(20), syscall.EIO)
	require.ErrorIs(t, l.Close(), syscall.EIO)

	l, err := Open(l.options, 20, 20)
	require.NoError(t, err)
	require.NoFileExists(t, l.path(19))
	require.NoError(t, l.Close())
}

func TestFullQueueWaitsForOneRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, disk := newFileRemover(), make(chan struct{})
		r.removeFile = func(string) error { <-disk; return nil }
		var added atomic.Int64
		go func() {
			for range 2 * queuedRemovalsMax {
				r.add("file")
				added.Add(1)
			}
		}()
		synctest.Wait()
		require.EqualValues(t, queuedRemovalsMax, added.Load())
		disk <- struct{}{}
		synctest.Wait()
		require.EqualValues(t, queuedRemovalsMax+1, added.Load())
		close(disk)
	})
}
