package backup

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

const partialSuffix = ".partial"

// File is a new file that doesn't get its name until it is complete and synced.
type File struct {
	*os.File // has a temporary name
	path     string
}

// Create creates a temporary file, which Commit moves to path. It returns an error if the path exists.
func Create(path string) (*File, error) {
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("save a snapshot: %s exists: existing files are never overwritten", path)
	}
	// It must not be possible to guess the name. Otherwise, another user could create a link with this name.
	file, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*"+partialSuffix)
	if err != nil {
		return nil, fmt.Errorf("save a snapshot: %w", err)
	}
	return &File{file, path}, nil
}

// Commit syncs the file and gives it its name. If only the latter fails, the file keeps its temporary name.
func (f *File) Commit() error {
	if err := errors.Join(syncIfSupported(f.File), f.Close()); err != nil {
		return errors.Join(fmt.Errorf("save a snapshot: %w", err), f.Abort())
	}
	if err := renameToNew(f.Name(), f.path); err != nil {
		return fmt.Errorf("save a snapshot: it is complete in %s, but cannot get its name: %w", f.Name(), err)
	}
	dir, err := os.Open(filepath.Dir(f.path))
	if err == nil {
		err = errors.Join(syncIfSupported(dir), dir.Close())
	}
	if err != nil && !errors.Is(err, fs.ErrPermission) { // we may be allowed to write a directory, but not to read it
		return fmt.Errorf("save a snapshot: it is complete in %s, but may not survive a power failure: %w", f.path, err)
	}
	return nil
}

// Tests replace these to imitate other file systems.
var link, syncFile = os.Link, (*os.File).Sync

// renameToNew renames a file, unless the new name exists.
func renameToNew(from, to string) error {
	if link(from, to) == nil { // unlike a rename, it cannot replace a file that is created at the same moment
		return os.Remove(from)
	}
	if _, err := os.Lstat(to); !errors.Is(err, fs.ErrNotExist) {
		return cmp.Or(err, fs.ErrExist)
	}
	return os.Rename(from, to) // FAT, many shares and mounts of object stores have no links
}

func syncIfSupported(file *os.File) error {
	if err := syncFile(file); !errors.Is(err, errors.ErrUnsupported) && !errors.Is(err, syscall.EINVAL) {
		return err
	}
	return nil
}

// Abort deletes an unfinished file.
func (f *File) Abort() error {
	f.Close() // it may already be closed
	if err := os.Remove(f.Name()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove an unfinished snapshot: %w", err)
	}
	return nil
}

// RemovePartial deletes the unfinished files in a directory, which may be missing. None of them may be in use.
func RemovePartial(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, e := range entries {
		if strings.HasSuffix(e.Name(), partialSuffix) {
			err = errors.Join(err, os.Remove(filepath.Join(dir, e.Name())))
		}
	}
	return err
}

// CheckOutsideOf returns an error if a directory is one of some data directories, or lies within one. A file that root
// leaves there can keep the replica from starting.
func CheckOutsideOf(dataDirs []string, dir string) error {
	inner, err := os.Stat(dir)
	for path := dir; err == nil; {
		for _, dataDir := range dataDirs {
			if info, err := os.Stat(dataDir); err == nil && os.SameFile(info, inner) {
				return fmt.Errorf("%s is in the data directory %s, which must stay unchanged", dir, dataDir)
			}
		}
		path += string(filepath.Separator) + ".." // filepath.Join would ignore symbolic links
		var outer os.FileInfo
		if outer, err = os.Stat(path); err == nil && os.SameFile(outer, inner) {
			break
		}
		inner = outer
	}
	return nil // whoever uses the directory reports why it cannot be read
}
