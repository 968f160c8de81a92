package diskstore

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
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

// The secret file contains random bytes and their checksum. It is written before the identity and never changes, so
// every copy of the directory contains the same secret (rule S8).
const (
	secretFileName = "secret"
	secretBytes    = 32
)

func createSecret(dir string) error {
	secret := make([]byte, secretBytes)
	rand.Read(secret)
	content := binary.BigEndian.AppendUint32(secret, crc32.Checksum(secret, castagnoli))
	if err := files.WriteDurably(dir, secretFileName, content); err != nil {
		return fmt.Errorf("storage: write the secret of %s: %w", dir, err)
	}
	return nil
}

func readSecret(dir string) (secret [secretBytes]byte, err error) {
	file, err := os.Open(filepath.Join(dir, secretFileName))
	if errors.Is(err, os.ErrNotExist) {
		return secret, fmt.Errorf("%w: file %s is missing", storage.ErrDamaged, secretFileName)
	}
	if err != nil {
		return secret, fmt.Errorf("storage: read the secret: %w", err)
	}
	defer file.Close()
	b, err := io.ReadAll(io.LimitReader(file, 2*secretBytes))
	if err != nil {
		return secret, fmt.Errorf("storage: read the secret: %w", err)
	}
	if len(b) != secretBytes+4 || binary.BigEndian.Uint32(b[secretBytes:]) != crc32.Checksum(b[:secretBytes], castagnoli) {
		return secret, fmt.Errorf("%w: file %s does not fit its checksum", storage.ErrDamaged, secretFileName)
	}
	return [secretBytes]byte(b), nil
}

// Secret derives a key from the secret of the directory. It is different for each purpose, and stays the same when the
// directory is opened again. It is safe for concurrent use.
func (s *Store) Secret(purpose string) [32]byte {
	mac := hmac.New(sha256.New, s.secret[:])
	mac.Write([]byte(purpose))
	return [32]byte(mac.Sum(nil))
}
