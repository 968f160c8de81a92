package diskstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/epaxos/epaxos/storage/diskstore/internal/files"
)

// Opening a store changes its directory: it undoes an interrupted change, flushes and compacts. So whoever must leave a
// directory as it is opens a duplicate. Hard links would not do, because Badger truncates a table before it deletes it.

// duplicateStepBytes is how much of a file is copied before the context is checked again.
const duplicateStepBytes = 64 << 20

// Duplicate copies the directory of a stopped replica to a new one, without its journal. It only reads the original, so
// that may be on a read-only mount, or belong to another user. It fails like Open if the directory is empty, retired or
// in use, and with ErrNoSpace unless the default reserve stays free. The duplicate is not synced.
func Duplicate(ctx context.Context, dir, to string) error {
	if _, err := checkedIdentity(dir); err != nil {
		return err
	}
	unlock, err := lockForReading(dir)
	if err != nil {
		return err
	}
	defer unlock()
	if err := os.Mkdir(to, 0o700); err != nil {
		return err
	}
	target, err := os.Open(to)
	if err != nil {
		return err
	}
	defer target.Close() // read only
	return duplicateEntries(ctx, dir, to, target)
}

// lockForReading keeps replicas from starting on a directory. Unlike lockDir, it creates and changes nothing.
func lockForReading(dir string) (unlock func(), err error) {
	file, err := os.Open(filepath.Join(dir, lockFileName))
	if errors.Is(err, fs.ErrNotExist) { // a replica that uses the directory would have created it
		return func() {}, nil
	} else if err != nil {
		return nil, fmt.Errorf("storage: open the lock: %w", err)
	}
	if err := files.LockShared(file); err != nil {
		return nil, errors.Join(lockError(dir, err), file.Close())
	}
	return func() { file.Close() }, nil
}

// duplicateEntries copies the files and directories in a directory. It measures the free space at target.
func duplicateEntries(ctx context.Context, dir, to string, target *os.File) error {
	names, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, entry := range names {
		name := entry.Name()
		if name == journalDirName || name == "lost+found" {
			continue
		}
		source, duplicate := filepath.Join(dir, name), filepath.Join(to, name)
		info, err := os.Stat(source) // the log may be a link to another disk
		switch {
		case err != nil:
		case info.IsDir():
			if err = os.Mkdir(duplicate, 0o700); err == nil {
				err = duplicateEntries(ctx, source, duplicate, target)
			}
		case info.Mode().IsRegular():
			if err = requireSpaceFor(info, target); err == nil {
				err = duplicateFile(ctx, source, duplicate, info.Size())
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func requireSpaceFor(file fs.FileInfo, target *os.File) error {
	const blockBytes = 512 // the unit of stat(2)
	needed := uint64(file.Size())
	if stat, ok := file.Sys().(*syscall.Stat_t); ok {
		needed = min(needed, uint64(stat.Blocks)*blockBytes)
	}
	free, err := files.FreeBytes(target)
	if err != nil {
		return err
	}
	return files.RequireSpace(target.Name(), free, needed+FreeReserveBytesDefault)
}

// duplicateFile copies a file, and keeps its holes. File systems such as XFS and Btrfs then share the blocks.
func duplicateFile(ctx context.Context, source, duplicate string, size int64) (err error) {
	in, err := os.Open(source)
	if err != nil {
		return err
	}
	defer in.Close() // read only
	out, err := os.OpenFile(duplicate, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, out.Close()) }()
	for at := int64(0); at < size; {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		from, end := nextData(in, at, size)
		at = min(end, from+duplicateStepBytes)
		_, inErr := in.Seek(from, io.SeekStart)
		_, outErr := out.Seek(from, io.SeekStart)
		if err := errors.Join(inErr, outErr); err != nil {
			return err
		}
		if _, err := io.CopyN(out, in, at-from); err != nil {
			return fmt.Errorf("copy %s: %w", source, err)
		}
	}
	return out.Truncate(size)
}

// nextData returns the next part of a file that is not a hole. If the file system cannot tell, that is all the rest.
func nextData(file *os.File, at, size int64) (from, end int64) {
	from, err := file.Seek(at, unix.SEEK_DATA)
	if errors.Is(err, unix.ENXIO) {
		return size, size
	}
	if err == nil {
		end, err = file.Seek(from, unix.SEEK_HOLE)
	}
	if err != nil || end <= from {
		return at, size
	}
	return from, end
}
