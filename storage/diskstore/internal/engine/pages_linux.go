package engine

import (
	"os"

	"golang.org/x/sys/unix"
)

// useSmallPages loads a file into the page cache, in single pages. Badger writes its log through a mapping. Recent
// kernels back it with folios of up to 2 MiB, and each sync then writes the whole folio. This is only a hint to the
// kernel. The call takes some milliseconds and a hundred system calls, and the file may be closed meanwhile.
func useSmallPages(file *os.File) {
	const step = 128 << 10 // Linux ignores what exceeds the readahead of the disk
	info, err := file.Stat()
	if err != nil {
		return
	}
	raw, err := file.SyscallConn()
	for at := int64(0); err == nil && at < info.Size(); at += step {
		err = raw.Control(func(fd uintptr) { _ = unix.Fadvise(int(fd), at, step, unix.FADV_WILLNEED) })
	}
}
