package journal

import (
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
)

const testBytesMax = 100 * fileShareDivisor

// open returns a journal on a disk of 10,000 bytes, whose files end after 100.
func open(t *testing.T, path string) *Dir {
	d := Open(Options{
		Path: path, BytesMax: testBytesMax, AgeMax: 24 * time.Hour, Logger: slog.New(slog.DiscardHandler),
		FreeBytes: func() (uint64, error) { return 10_000 - uint64(bytesIn(path)), nil },
	})
	t.Cleanup(d.Close)
	return d
}

func bytesIn(path string) (bytes int64) {
	entries, _ := os.ReadDir(path)
	for _, e := range entries {
		if info, err := e.Info(); err == nil {
			bytes += info.Size()
		}
	}
	return bytes
}

func contents(t *testing.T, d *Dir) (all []string) {
	for _, number := range d.Files() {
		r, done, err := d.Open(number)
		require.NoError(t, err)
		data, err := io.ReadAll(r)
		done()
		require.NoError(t, err)
		all = append(all, string(data))
	}
	return all
}

func keep(t *testing.T, d *Dir, sequence uint64, bytes int) bool {
	path := filepath.Join(filepath.Dir(d.options.Path), "segment")
	require.NoError(t, os.WriteFile(path, make([]byte, bytes), 0o600))
	return d.TakeValueSegment(sequence, path)
}

// Rule H12.
func TestLimits(t *testing.T) {
	path := filepath.Join(t.TempDir(), "journal")
	d := open(t, path)
	trimTo := func(now time.Time, want int64) {
		t.Helper()
		require.NoError(t, d.trim(now))
		require.Equal(t, want, bytesIn(path), "violation of boundedness: the size of the files")
		require.Equal(t, want, d.Usage().Bytes)
	}
	for i := range 30 {
		d.Append(append(make([]byte, 99), byte(i)))
	}
	trimTo(time.Now(), testBytesMax)
	require.EqualValues(t, 6, contents(t, d)[0][99], "the oldest files go first")
	require.True(t, d.Usage().IsFull)

	for sequence := range uint64(10) {
		require.True(t, keep(t, d, sequence, 400))
		require.NoError(t, d.trim(time.Now()))
	}
	require.Len(t, d.Files(), fileShareDivisor/2, "violation of progress: large values displace the changes")

	d.KeepFree(9000)
	trimTo(time.Now(), 1000)
	d.KeepFree(10_001)
	trimTo(time.Now(), 0)
	d.Append([]byte("lost"))
	require.False(t, keep(t, d, 10, 400))
	require.Equal(t, Usage{IsFull: true, LostAppends: 1}, d.Usage(), "violation of boundedness: it appends to a full disk")

	d.KeepFree(0)
	trimTo(time.Now(), 0)
	d.Append([]byte("kept"))
	require.True(t, keep(t, d, 10, 400))
	trimTo(time.Now().Add(23*time.Hour), 404)
	trimTo(time.Now().Add(25*time.Hour), 0)
	require.False(t, d.Usage().IsFull)
}

func TestStartsAndFailuresBeginAFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "journal")
	open(t, path).Append([]byte("a"))
	require.NoError(t, os.WriteFile(filepath.Join(path, "1.changes.bak"), nil, 0o600))
	d := open(t, path)
	d.Append([]byte("b"))
	d.Append([]byte("c"))
	require.NoError(t, d.appendFile.Close())
	d.Append([]byte("d"))
	require.Equal(t, []string{"a", "bc", "d"}, contents(t, d))
	for _, name := range []string{path, d.path(changesFormat, d.current.number)} {
		info, err := os.Stat(name)
		require.NoError(t, err)
		require.Zero(t, info.Mode()&0o077, "others may read %s", name)
	}

	require.True(t, keep(t, d, 1, 10))
	require.NoError(t, d.Clear())
	require.Zero(t, bytesIn(path), "violation of boundedness: the size of the files")
	require.NoError(t, os.RemoveAll(path))
	d.Append([]byte("e"))
	require.Equal(t, []string{"e"}, contents(t, d))

	require.NoError(t, os.RemoveAll(path))
	require.NoError(t, os.WriteFile(path, nil, 0o600))
	d = open(t, path)
	d.Append([]byte("f"))
	require.EqualValues(t, 1, d.Usage().LostAppends)
}

func TestJournalStopsGrowingWhileItCannotDelete(t *testing.T) {
	path := filepath.Join(t.TempDir(), "journal")
	obstacle := filepath.Join(path, "1.changes", "x") // even root cannot delete a directory that is not empty
	require.NoError(t, os.MkdirAll(obstacle, 0o700))
	d := open(t, path)
	d.KeepFree(10_001)
	require.Error(t, d.trim(time.Now()))
	d.Append([]byte("lost"))
	require.Len(t, d.Files(), 1, "violation of boundedness: it appends to a full disk")

	require.NoError(t, os.Remove(obstacle))
	require.NoError(t, d.trim(time.Now()))
	d.KeepFree(0)
	require.NoError(t, d.trim(time.Now()))
	d.Append([]byte("kept"))
	require.Equal(t, []string{"kept"}, contents(t, d))
}

// Rule H12. Only a file that somebody else has deleted is damage.
func TestOwnDeletionIsNoDamage(t *testing.T) {
	d := open(t, filepath.Join(t.TempDir(), "journal"))
	d.Append([]byte("changes"))
	number := d.Files()[0]
	require.NoError(t, os.Remove(d.path(changesFormat, number)))
	_, _, err := d.Open(number)
	require.ErrorIs(t, err, os.ErrNotExist)

	require.NoError(t, d.trim(time.Now().Add(48*time.Hour)))
	_, _, err = d.Open(number)
	require.ErrorIs(t, err, storage.ErrGone)
}
