package diskstore

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/epaxos/epaxos/storage/diskstore/internal/files"
)

// A copy of a directory may lack what the original has promised since, so a replica must know that it runs on one (rule
// S8). The file "inode" contains its own inode number and birth time, which a copy does not keep. They do not depend on
// the path, the device or the owner, so a disk can move.
//
// Open and Close replace this file with a new one. So it does not fit either if an earlier version is written into it,
// as "cp -a" does with existing files.
//
// If it does not fit or is missing, Open first creates the file "copied". That remains until ConfirmCopy or an operator
// deletes it.
const (
	inodeFileName  = "inode"
	copiedFileName = "copied"
	copiedText     = "The files of this directory may be a copy. Before you delete this file, read\n" +
		"\"A replica runs on a copy\" in docs/operations.md.\n"
)

// detectCopy finds out whether the directory may be a copy.
func (s *Store) detectCopy() error {
	dir := s.opts.Dir
	fits, err := inodeFileMatches(dir)
	if err == nil && !fits {
		err = files.WriteDurably(dir, copiedFileName, []byte(copiedText))
	}
	if err != nil {
		return fmt.Errorf("storage: check whether the directory is a copy: %w", err)
	}
	_, err = os.Stat(s.CopiedFile())
	s.isCopy = !errors.Is(err, fs.ErrNotExist)
	return writeInodeFile(dir)
}

func inodeFileMatches(dir string) (bool, error) {
	file, err := os.Open(filepath.Join(dir, inodeFileName))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	defer file.Close()
	want, err := describeInode(file)
	if err != nil {
		return false, err
	}
	got, err := io.ReadAll(io.LimitReader(file, int64(len(want))+1))
	return bytes.Equal(got, want), err
}

func writeInodeFile(dir string) error {
	if err := files.CreateDurably(dir, inodeFileName, describeInode); err != nil {
		return fmt.Errorf("storage: write the file %s of %s: %w", inodeFileName, dir, err)
	}
	return nil
}

func describeInode(file *os.File) ([]byte, error) {
	number, birth, err := files.Inode(file)
	return fmt.Appendf(nil, "inode %d\nbirth %d\n", number, birth), err
}

// IsCopy reports whether Open has found that the directory may be a copy which nobody has confirmed yet.
func (s *Store) IsCopy() bool { return s.isCopy }

// CopiedFile returns the path of the file that marks the directory as a copy.
func (s *Store) CopiedFile() string { return filepath.Join(s.opts.Dir, copiedFileName) }

// ConfirmCopy makes later starts treat the directory as the original.
func (s *Store) ConfirmCopy() error {
	if err := os.RemoveAll(s.CopiedFile()); err != nil {
		return fmt.Errorf("storage: confirm the copy: %w", err)
	}
	return files.SyncDir(s.opts.Dir)
}
