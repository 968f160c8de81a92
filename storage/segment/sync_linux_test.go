package segment_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// TestOpenSyncs opens a log whose process was killed between the write and the sync of a record. Since the record is
// used from now on, a power failure must not remove it.
func TestOpenSyncs(t *testing.T) {
	o := options(t)
	l := create(t, o)
	appendUpTo(t, l, 5)
	closeLog(t, l)
	captureImage(t, o.Dir).restore(t, o.Dir) // does not sync
	file, err := os.Open(filepath.Join(o.Dir, "0000000000000001.log"))
	require.NoError(t, err)
	defer file.Close()
	unsynced := func() uint64 {
		t.Helper()
		var stat unix.Cachestat_t
		if err := unix.Cachestat(uint(file.Fd()), &unix.CachestatRange{}, &stat, 0); err != nil {
			t.Skipf("needs cachestat(2): %v", err)
		}
		return stat.Dirty + stat.Writeback
	}
	if unsynced() == 0 {
		t.Skip("this file system needs no sync")
	}
	defer closeLog(t, open(t, o, 1, 5))
	if n := unsynced(); n > 0 {
		t.Errorf("%d pages of the log are not durable", n)
	}
}
