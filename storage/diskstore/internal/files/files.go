// Package files contains the operations on files that both diskstore and its engine use.
package files

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/segment"
)

// lockWaitMax is far longer than a child process takes to start, see Lock.
const lockWaitMax = 2 * time.Second

// WriteDurably replaces a file. After a crash, the file contains either the old content or the new one.
func WriteDurably(dir, name string, content []byte) error {
	return CreateDurably(dir, name, func(*os.File) ([]byte, error) { return content, nil })
}

// CreateDurably is like WriteDurably, for a content that depends on the new file.
func CreateDurably(dir, name string, contentOf func(*os.File) ([]byte, error)) error {
	path := filepath.Join(dir, name)
	file, err := os.OpenFile(path+".tmp", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	content, err := contentOf(file)
	if err == nil {
		_, err = file.Write(content)
	}
	if err == nil {
		err = file.Sync()
	}
	if err := errors.Join(err, file.Close()); err != nil {
		return err
	}
	if err := os.Rename(path+".tmp", path); err != nil {
		return err
	}
	return SyncDir(dir)
}

// SyncDir makes the entries of a directory durable. This is required because syncing a file does not include its
// name.
func SyncDir(dir string) error {
	if err := segment.SyncDir(dir); err != nil {
		return fmt.Errorf("storage: sync the directory %s: %w", dir, err)
	}
	return nil
}

// Lock takes an exclusive lock, or returns unix.EWOULDBLOCK after lockWaitMax. It waits because a lock can outlast
// its release: a child process that is being started shares all descriptors until it executes its program.
func Lock(file *os.File) error { return lock(file, unix.LOCK_EX) }

// LockShared is like Lock, for a lock that only excludes exclusive ones. The file need not be open for writing.
func LockShared(file *os.File) error { return lock(file, unix.LOCK_SH) }

func lock(file *os.File, kind int) error {
	const pollInterval = 5 * time.Millisecond
	deadline := time.Now().Add(lockWaitMax)
	for {
		err := unix.Flock(int(file.Fd()), kind|unix.LOCK_NB)
		if !errors.Is(err, unix.EWOULDBLOCK) || time.Now().After(deadline) {
			return err
		}
		time.Sleep(pollInterval)
	}
}

// FreeBytes returns the space that is available to unprivileged processes on the file system of an open file.
// Each save needs it, and resolving a path would take longer than the query.
func FreeBytes(file *os.File) (uint64, error) {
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

// RequireSpace returns storage.ErrNoSpace if a directory has fewer free bytes than it needs.
func RequireSpace(dir string, free, need uint64) error {
	if free < need {
		return fmt.Errorf("%w: %d MiB are free for %s, %d MiB must be; make room", storage.ErrNoSpace,
			free>>20, dir, need>>20)
	}
	return nil
}
