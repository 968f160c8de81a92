package diskstore

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
	"github.com/epaxos/epaxos/storage/diskstore/internal/files"
)

const lockFileName = "lock"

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
			lockFileName, secretFileName, secretFileName + ".tmp", inodeFileName, inodeFileName + ".tmp":
		default:
			names = append(names, e.Name())
		}
	}
	return names, nil
}

// lockDir locks the directory until the file is closed, and makes it private. It must precede any access to other
// files, although Badger has a lock of its own.
func lockDir(dir string) (*os.File, error) {
	if err := engine.CheckVersion(); err != nil { // not only in Open: an empty replica must not become a member first
		return nil, err
	}
	if err := checkRootMayWrite(dir); err != nil {
		return nil, err
	}
	file, err := os.OpenFile(filepath.Join(dir, lockFileName), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("storage: open the lock: %w", err)
	}
	if err := files.Lock(file); err != nil {
		return nil, errors.Join(lockError(dir, err), file.Close())
	}
	if err := makePrivate(dir); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

func lockError(dir string, err error) error {
	if errors.Is(err, unix.EWOULDBLOCK) {
		return fmt.Errorf("storage: another process uses %s; stop it first", dir)
	}
	return fmt.Errorf("storage: lock %s: %w", dir, err)
}

// Lock locks a directory that Create has initialized, without opening its store, and returns its identity. It fails
// like Open if the directory is empty, retired or in use.
func Lock(dir string) (io.Closer, Identity, error) {
	if _, err := checkedIdentity(dir); err != nil { // do not create the lock in any other directory
		return nil, Identity{}, err
	}
	lock, err := lockDir(dir)
	if err != nil {
		return nil, Identity{}, err
	}
	id, err := checkedIdentity(dir)
	if err != nil {
		return nil, Identity{}, errors.Join(err, lock.Close())
	}
	return lock, id, nil
}

// checkedIdentity returns the identity of a directory that is not retired.
func checkedIdentity(dir string) (id Identity, err error) {
	if err = checkNotRetired(dir); err == nil {
		id, err = ReadIdentity(dir)
	}
	if err != nil {
		return id, fmt.Errorf("open %s: %w", dir, err)
	}
	return id, nil
}
