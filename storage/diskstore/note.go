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
	"github.com/epaxos/epaxos/storage/diskstore/internal/files"
)

// The note is a small file with a checksum, in which the caller keeps a few bytes of its own. It can be used before the
// store exists.
const (
	noteFileName = "note"
	noteBytesMax = 1 << 20
)

// WriteNote replaces the note of a directory, atomically and durably. The caller must hold the lock, or an open store.
func WriteNote(dir string, note []byte) error {
	if len(note) > noteBytesMax {
		return fmt.Errorf("storage: a note of %d bytes: the limit is %d", len(note), noteBytesMax)
	}
	content := append(binary.BigEndian.AppendUint32(nil, crc32.Checksum(note, castagnoli)), note...)
	if err := files.WriteDurably(dir, noteFileName, content); err != nil {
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
