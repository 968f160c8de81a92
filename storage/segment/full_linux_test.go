package segment_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// TestFullDisk fills a real file system. Append must fail without consequences, and succeed when there is space again.
func TestFullDisk(t *testing.T) {
	mount := t.TempDir()
	if err := unix.Mount("tmpfs", mount, "tmpfs", 0, "size=1m"); err != nil {
		t.Skipf("needs the right to mount a file system: %v", err)
	}
	t.Cleanup(func() { _ = unix.Unmount(mount, unix.MNT_DETACH) })
	o := options(t)
	o.Dir = filepath.Join(mount, "log")
	l := create(t, o)
	full := func() {
		t.Helper()
		for range 10_000 {
			if _, err := l.Append(0, body(l.Last()+1)); errors.Is(err, unix.ENOSPC) {
				return
			} else if err != nil {
				t.Fatal(err)
			}
		}
		t.Fatal("the disk is never full")
	}
	full()
	full()
	if _, err := l.Append(0, make([]byte, 2<<20)); !errors.Is(err, unix.ENOSPC) {
		t.Errorf("a record larger than the disk: %v", err)
	}
	last := l.Last()
	mustCheckRecords(t, l, 1, last)
	closeLog(t, l)
	l = open(t, o, 1, last)
	mustCheckRecords(t, l, 1, last)
	full()

	if err := l.Drop(last); err != nil { // now there is room
		t.Fatal(err)
	}
	last = l.Last() + 20
	appendUpTo(t, l, last)
	full()
	require.NoError(t, unix.Mount("tmpfs", mount, "tmpfs", unix.MS_REMOUNT, "size=4m"))
	last = l.Last() + 100
	appendUpTo(t, l, last)
	first := l.First()
	mustCheckRecords(t, l, first, last)
	closeLog(t, l)
	mustCheckRecords(t, open(t, o, first, last), first, last)
}

// TestFullDiskWithinAppend uses a sparse copy of a log, so the disk can be full even though the segment is long enough.
// A part of the record may then be written. This must be reported as a final error by Append, unless Options.Sparse is
// set.
func TestFullDiskWithinAppend(t *testing.T) {
	for _, sparse := range []bool{false, true} {
		t.Run(fmt.Sprint("sparse=", sparse), func(t *testing.T) { testFullDiskWithinAppend(t, sparse) })
	}
}

func testFullDiskWithinAppend(t *testing.T, sparse bool) {
	mount := t.TempDir()
	if err := unix.Mount("tmpfs", mount, "tmpfs", 0, "size=1m"); err != nil {
		t.Skipf("needs the right to mount a file system: %v", err)
	}
	t.Cleanup(func() { _ = unix.Unmount(mount, unix.MNT_DETACH) })
	o := options(t)
	o.Dir, o.Sparse = filepath.Join(mount, "log"), sparse
	closeLog(t, create(t, o))
	path := filepath.Join(o.Dir, "0000000000000001.log")
	require.NoError(t, errors.Join(os.Truncate(path, 0), os.Truncate(path, o.SegmentBytes)))
	l := open(t, o, 1, 0)
	defer closeLog(t, l)
	if err := os.WriteFile(filepath.Join(mount, "other"), make([]byte, 2<<20), 0o600); !errors.Is(err, unix.ENOSPC) {
		t.Fatal(err)
	}
	for range 2 {
		if _, err := l.Append(0, make([]byte, 10<<10)); err == nil || errors.Is(err, unix.ENOSPC) != sparse {
			t.Errorf("got error %v", err)
		}
	}
	if sparse {
		require.NoError(t, os.Remove(filepath.Join(mount, "other")))
		appendUpTo(t, l, 10)
		mustCheckRecords(t, l, 1, 10)
	}
}
