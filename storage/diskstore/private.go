package diskstore

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

const groupAndOthers, others = 0o077, 0o007

// chmod is replaced by tests, because root may change any file.
var chmod = os.Chmod

// makePrivate keeps other users from the files in a data directory. Badger creates its files with 0666 less the umask,
// and Kubernetes opens all files to the fsGroup when it mounts a volume, so each start must do this.
//
// It is sufficient to close the directory. If that is not ours, as a mount point may be, we close its entries instead,
// and restrict the umask of the process, which is the only way to reach the files that Badger creates later.
func makePrivate(dir string) error {
	if _, err := closeToOthers(dir); err == nil {
		return nil
	}
	unix.Umask(unix.Umask(groupAndOthers) | groupAndOthers)
	names, err := listDir(dir)
	for _, name := range append(names, secretFileName, lockFileName, inodeFileName) {
		// If the process runs as another user than last time, it cannot change the old files, and needs their group's rights
		// to use them. So a failure only counts if the file is open to everybody.
		if mode, failed := closeToOthers(filepath.Join(dir, name)); failed != nil && mode&others != 0 {
			err = errors.Join(err, failed)
		}
	}
	if err != nil {
		return fmt.Errorf("storage: all users can read the data in %s: %w; give the directory to the user of the "+
			"replica, or mount it with the mode 0700", dir, err)
	}
	return nil
}

// checkRootMayWrite returns an error if this process runs as root, and another user has last used a data directory.
// That user could not open the files that root creates. Each start creates the file "inode" anew, so its owner tells.
// An empty directory has no such file, and is meant for its own owner.
func checkRootMayWrite(dir string) error {
	info, err := os.Stat(filepath.Join(dir, inodeFileName))
	if errors.Is(err, fs.ErrNotExist) {
		info, err = os.Stat(dir)
	}
	if err != nil || os.Geteuid() != 0 {
		return nil //nolint:nilerr // the caller fails when it opens its first file
	}
	if stat, ok := info.Sys().(*syscall.Stat_t); ok && stat.Uid != 0 {
		return fmt.Errorf("storage: %s belongs to the user %d, who could not open the files that root would create: "+
			"run this as that user, or give the directory and its files to root", dir, stat.Uid)
	}
	return nil
}

// closeToOthers removes the rights of the group and of others, and returns the previous mode.
func closeToOthers(path string) (fs.FileMode, error) {
	info, err := os.Stat(path)
	if err != nil {
		return 0, err
	}
	if info.Mode()&groupAndOthers != 0 {
		err = chmod(path, info.Mode()&^groupAndOthers)
	}
	return info.Mode(), err
}
