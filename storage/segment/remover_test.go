package segment

import (
	"os"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

// replaceRemove replaces removeFile until the end of a test, which must not run in parallel with others.
func replaceRemove(t *testing.T, remove func(path string) error) {
	removeFile = remove
	t.Cleanup(func() { removeFile = os.Remove })
}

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
		disk := make(chan struct{})
		replaceRemove(t, func(path string) error { <-disk; return os.Remove(path) })
		l := logWithSegments(t, 20)
		require.NoError(t, l.Drop(10))
		require.NoError(t, l.Drop(20))
		_, err := l.Append(0, make([]byte, 3<<10))
		require.NoError(t, err)

		close(disk)
		require.NoError(t, l.Close())
		files, err := os.ReadDir(l.options.Dir)
		require.NoError(t, err)
		require.LessOrEqual(t, len(files), 4)
	})
}

func TestFailedRemovalIsReportedAndRepeatedByOpen(t *testing.T) {
	replaceRemove(t, func(string) error { return syscall.EIO })
	l := logWithSegments(t, 20)
	_ = l.Drop(20) // the failure may come after it has returned
	require.ErrorIs(t, l.Close(), syscall.EIO)

	removeFile = os.Remove
	l, err := Open(l.options, 20, 20)
	require.NoError(t, err)
	require.NoFileExists(t, l.path(19))
	require.NoError(t, l.Close())
}

func TestRemovalsCannotFallBehindForGood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := make(chan struct{})
		replaceRemove(t, func(string) error { <-disk; return nil })
		var r remover
		go func() {
			for range 2 * queuedRemovalsMax {
				r.add("file")
			}
		}()
		synctest.Wait()
		require.Len(t, r.paths, queuedRemovalsMax+1)
		close(disk)
	})
}
