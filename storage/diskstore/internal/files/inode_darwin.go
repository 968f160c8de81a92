package files

import (
	"os"

	"golang.org/x/sys/unix"
)

// Inode returns the inode number of a file, and its birth time in nanoseconds since 1970.
func Inode(file *os.File) (number uint64, birth int64, err error) {
	var st unix.Stat_t
	err = unix.Fstat(int(file.Fd()), &st)
	return st.Ino, st.Btim.Nano(), err
}
