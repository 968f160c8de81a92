package diskstore

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"strconv"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/files"
)

// The name and the magic belong to the disk format. With others, a directory that is already retired would start again.
const (
	retiredFileName = "condemned"
	retiredMagic    = "epaxos-condemned 1\n"
	retiredBytesMax = 16 << 10
)

// Retire marks a directory that has lost data which its replica was obliged to keep. From then on, Open returns
// ErrRetired, including the reason. This cannot be undone, because the replica may already have been replaced. If the
// directory has already been marked, the first reason is kept. The directory can be open in a store.
func Retire(dir, reason string) error {
	_, retired, err := Retired(dir)
	if retired || err != nil {
		return err
	}
	reason = reason[:min(len(reason), retiredBytesMax/8)]
	b := fmt.Appendf(nil, "%sreason %q\n", retiredMagic, reason)
	b = fmt.Appendf(b, "checksum %08x\n", crc32.Checksum(b, castagnoli))
	if err := files.WriteDurably(dir, retiredFileName, b); err != nil {
		return fmt.Errorf("storage: retire %s: %w; do not start this replica again", dir, err)
	}
	return nil
}

// Retired reports whether Retire was called for a directory, and returns the reason.
func Retired(dir string) (reason string, retired bool, err error) {
	file, err := os.Open(filepath.Join(dir, retiredFileName))
	if errors.Is(err, os.ErrNotExist) {
		return "", false, nil
	}
	if err != nil {
		return "", false, fmt.Errorf("storage: check whether %s is retired: %w", dir, err)
	}
	defer file.Close()
	b, err := io.ReadAll(io.LimitReader(file, retiredBytesMax))
	if err != nil {
		return "", false, fmt.Errorf("storage: read why %s is retired: %w", dir, err)
	}
	return parseRetireReason(b), true, nil
}

// parseRetireReason returns the reason in the file that Retire wrote, or a placeholder if the file is damaged.
func parseRetireReason(b []byte) (reason string) {
	const unreadable = "the reason cannot be read"
	end := bytes.LastIndex(b, []byte("checksum "))
	if end < 0 || string(b[end:]) != fmt.Sprintf("checksum %08x\n", crc32.Checksum(b[:end], castagnoli)) {
		return unreadable
	}
	line, ok := bytes.CutPrefix(b[:end], []byte(retiredMagic+"reason "))
	reason, err := strconv.Unquote(string(bytes.TrimSuffix(line, []byte("\n"))))
	if !ok || err != nil {
		return unreadable
	}
	return reason
}

// checkNotRetired returns ErrRetired if the directory is retired.
func checkNotRetired(dir string) error {
	reason, retired, err := Retired(dir)
	if err != nil || !retired {
		return err
	}
	return fmt.Errorf("%w: %s; remove this member from the cluster and add a new one with a directory of its own, "+
		"and keep this one for inspection or delete it", storage.ErrRetired, reason)
}
