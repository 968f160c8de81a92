// Package ramdisk keeps the temporary files of tests in memory. Some tests sync thousands of times, which would take
// minutes on a slow or busy disk. The tests in verification/process do not use it, because they test the disk.
package ramdisk

import (
	"os"
	"syscall"
)

// Use makes testing.TB.TempDir create its directories in memory, provided that there is enough space and TMPDIR is not
// set. Call it in TestMain.
func Use() {
	const dir, needed = "/dev/shm", 2 << 30
	var s syscall.Statfs_t
	if os.Getenv("TMPDIR") != "" || syscall.Statfs(dir, &s) != nil || s.Bavail < needed/uint64(s.Bsize) {
		return
	}
	if err := os.Setenv("TMPDIR", dir); err != nil {
		panic(err)
	}
}
