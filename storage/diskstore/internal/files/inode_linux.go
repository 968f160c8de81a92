package files

import (
	"os"

	"golang.org/x/sys/unix"
)

// Inode returns the inode number of a file, and its birth time in nanoseconds since 1970. The time is 0 if the file
// system or the kernel does not tell it.
func Inode(file *os.File) (number uint64, birth int64, err error) {
	var x unix.Statx_t
	if unix.Statx(int(file.Fd()), "", unix.AT_EMPTY_PATH, unix.STATX_BTIME, &x) == nil && x.Mask&unix.STATX_BTIME != 0 {
		birth = x.Btime.Sec*1e9 + int64(x.Btime.Nsec)
	}
	var st unix.Stat_t
	err = unix.Fstat(int(file.Fd()), &st)
	return st.Ino, birth, err
}
