package diskstore

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/epaxos/epaxos/storage/segment"
)

const (
	lockFileName = "lock"

	lockWaitMax      = 2 * time.Second
	lockPollInterval = 5 * time.Millisecond
)

// listDir returns the names of all files in a directory, sorted. lost+found is ignored, as well as temporary files
// that we have left behind, and the files that Create writes before the identity.
func listDir(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("storage: list the data directory: %w", err)
	}
	var names []string
	for _, e := range entries {
		switch e.Name() {
		case "lost+found", identityFileName + ".tmp", retiredFileName + ".tmp",
			lockFileName, secretFileName, secretFileName + ".tmp":
		default:
			names = append(names, e.Name())
		}
	}
	return names, nil
}

// writeFileDurably replaces a file. After a crash, the file contains either the old content or the new one.
func writeFileDurably(dir, name string, content []byte) error {
	path := filepath.Join(dir, name)
	file, err := os.OpenFile(path+".tmp", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(content)
	if err == nil {
		err = file.Sync()
	}
	if err := errors.Join(err, file.Close()); err != nil {
		return err
	}
	if err := os.Rename(path+".tmp", path); err != nil {
		return err
	}
	return syncDir(dir)
}

// syncDir makes the entries of a directory durable. This is required because syncing a file does not include its
// name.
func syncDir(dir string) error {
	if err := segment.SyncDir(dir); err != nil {
		return fmt.Errorf("storage: sync the directory %s: %w", dir, err)
	}
	return nil
}

// lockFile takes an exclusive lock, or returns unix.EWOULDBLOCK after lockWaitMax. It waits because a lock can outlast
// its release: a child process that is being started shares all descriptors until it executes its program.
func lockFile(file *os.File) error {
	deadline := time.Now().Add(lockWaitMax)
	for {
		err := unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		if !errors.Is(err, unix.EWOULDBLOCK) || time.Now().After(deadline) {
			return err
		}
		time.Sleep(lockPollInterval)
	}
}

// lockDir locks the directory until the file is closed, and makes it private. It must precede any access to other
// files, although Badger has a lock of its own.
func lockDir(dir string) (*os.File, error) {
	if err := checkBadgerVersion(); err != nil { // not only in Open: an empty replica must not become a member first
		return nil, err
	}
	file, err := os.OpenFile(filepath.Join(dir, lockFileName), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("storage: open the lock: %w", err)
	}
	switch err = lockFile(file); {
	case err == nil:
		err = makePrivate(dir)
	case errors.Is(err, unix.EWOULDBLOCK):
		err = fmt.Errorf("storage: another process uses %s; stop it first", dir)
	default:
		err = fmt.Errorf("storage: lock %s: %w", dir, err)
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

// checkBadgerStopped returns an error if Badger holds its own lock, which is on the directory itself. After the Close
// of a failed store, Badger may still flush and compact, so we must not change its files.
func checkBadgerStopped(dir string) error {
	file, err := os.Open(dir)
	if err != nil {
		return fmt.Errorf("storage: open the data directory: %w", err)
	}
	defer file.Close()
	if err = lockFile(file); err == nil {
		// Unlock explicitly, because Badger does not wait for a lock that outlasts our Close.
		err = unix.Flock(int(file.Fd()), unix.LOCK_UN)
	}
	switch {
	case errors.Is(err, unix.EWOULDBLOCK):
		return errors.New("storage: the database is still in use; restart the process in which it has failed")
	case err != nil:
		return fmt.Errorf("storage: lock %s: %w", dir, err)
	}
	return nil
}

// freeBytes returns the space that is available to unprivileged processes on the file system of an open file.
// Each save needs it, and resolving a path would take longer than the query.
func freeBytes(file *os.File) (uint64, error) {
	var st unix.Statfs_t
	var statErr error
	raw, err := file.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) { statErr = unix.Fstatfs(int(fd), &st) })
	}
	if err = errors.Join(err, statErr); err != nil {
		return 0, fmt.Errorf("storage: measure the free space of %s: %w", filepath.Dir(file.Name()), err)
	}
	return st.Bavail * uint64(st.Bsize), nil
}

// allocatedBytes returns the allocated size of the files in some directories. It may be much smaller than their length,
// because the files of Badger are sparse.
func allocatedBytes(dirs ...string) (uint64, error) {
	var total uint64
	for _, dir := range dirs {
		entries, err := os.ReadDir(dir)
		if err != nil {
			return 0, fmt.Errorf("storage: list the data directory: %w", err)
		}
		for _, e := range entries {
			var st unix.Stat_t
			// A compaction may have deleted the file since ReadDir.
			if unix.Lstat(filepath.Join(dir, e.Name()), &st) == nil {
				total += uint64(st.Blocks) * 512
			}
		}
	}
	return total, nil
}
