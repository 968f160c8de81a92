package diskstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"

	"github.com/epaxos/epaxos/storage"
)

// The note is a small file with a checksum, which can be used before the store exists.
const (
	noteFileName = "note"
	noteBytesMax = 1 << 20
)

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

// AssignReplica durably sets the replica ID of a directory that was created with the ID 0. It does nothing if the
// directory has this ID already, and returns ErrForeign if it has another one. The caller must hold the lock.
func AssignReplica(dir string, replica uint32) error {
	id, started, err := readIdentity(dir)
	switch {
	case err != nil || id.Replica == replica:
		return err
	case id.Replica != 0 || bool(started):
		return fmt.Errorf("%w: %s belongs to %v, not to replica %d", storage.ErrForeign, dir, id, replica)
	}
	id.Replica = replica
	return writeIdentity(dir, id, false)
}

// WriteNote replaces the note of a directory, atomically and durably. The caller must hold the lock, or an open store.
func WriteNote(dir string, note []byte) error {
	if len(note) > noteBytesMax {
		return fmt.Errorf("storage: a note of %d bytes: the limit is %d", len(note), noteBytesMax)
	}
	content := append(binary.BigEndian.AppendUint32(nil, crc32.Checksum(note, castagnoli)), note...)
	if err := writeFileDurably(dir, noteFileName, content); err != nil {
		return fmt.Errorf("storage: write the note of %s: %w", dir, err)
	}
	return nil
}

// ReadNote returns the note of a directory, or nil if it has none. It returns ErrDamaged if the checksum is wrong.
func ReadNote(dir string) ([]byte, error) {
	file, err := os.Open(filepath.Join(dir, noteFileName))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("storage: read the note: %w", err)
	}
	defer file.Close()
	b, err := io.ReadAll(io.LimitReader(file, crc32.Size+noteBytesMax))
	if err != nil {
		return nil, fmt.Errorf("storage: read the note: %w", err)
	}
	if len(b) <= crc32.Size || binary.BigEndian.Uint32(b) != crc32.Checksum(b[crc32.Size:], castagnoli) {
		return nil, fmt.Errorf("%w: file %s does not fit its checksum", storage.ErrDamaged, noteFileName)
	}
	return b[crc32.Size:], nil
}
