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

const (
	markFileName = "mark"

	markSlotBytes   = 8 + 8 + 4
	markSlotSpacing = 4096 // the slots are on different pages, so an interrupted write damages only one of them
	markFileBytes   = markSlotSpacing + markSlotBytes
)

// durableMark is a file that contains the number of the newest durable group. It reveals that the end of the log has
// been lost. There are two slots, and the older one is always overwritten, so that the previous mark remains if a write
// is interrupted.
type durableMark struct {
	file          *os.File
	group         uint64
	sequence      uint64 // determines the next slot
	unsyncedCount int
	slot          [markSlotBytes]byte // the buffer of set
}

// createMark creates or resets the mark of a directory without groups.
func createMark(dir string) (*durableMark, error) {
	file, err := os.OpenFile(filepath.Join(dir, markFileName), os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, fmt.Errorf("storage: create the mark: %w", err)
	}
	m := &durableMark{file: file}
	if err := errors.Join(m.set(0), m.set(0), m.sync()); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return m, nil
}

func openMark(dir string) (*durableMark, error) {
	file, err := os.OpenFile(filepath.Join(dir, markFileName), os.O_RDWR, 0)
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("%w: file %s is missing", storage.ErrDamaged, markFileName)
	}
	if err != nil {
		return nil, fmt.Errorf("storage: open the mark: %w", err)
	}
	m := &durableMark{file: file}
	if err := m.read(); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return m, nil
}

func (m *durableMark) read() (err error) {
	m.group, m.sequence, err = readMark(m.file)
	return err
}

// readMark returns the newer one of the slots with a valid checksum.
func readMark(file io.ReaderAt) (number, sequence uint64, err error) {
	valid := false
	for slot := range int64(2) {
		var b [markSlotBytes]byte
		if _, err := file.ReadAt(b[:], slot*markSlotSpacing); errors.Is(err, io.EOF) {
			continue // treat it like an invalid slot
		} else if err != nil {
			return 0, 0, fmt.Errorf("storage: read the mark: %w", err)
		}
		if binary.BigEndian.Uint32(b[16:]) != crc32.Checksum(b[:16], castagnoli) {
			continue
		}
		if m := binary.BigEndian.Uint64(b[8:]); !valid || m > sequence {
			number, sequence = binary.BigEndian.Uint64(b[:]), m
		}
		valid = true
	}
	if !valid {
		return 0, 0, fmt.Errorf("%w: neither slot of file %s fits its checksum", storage.ErrDamaged, markFileName)
	}
	return number, sequence, nil
}

// set sets the mark to a group, which must already be durable. Otherwise, it could look as if a group had been lost
// from a healthy directory. The new mark survives a crash of the process. After it has been synced, it also survives a
// power failure.
func (m *durableMark) set(number uint64) error {
	b := &m.slot
	binary.BigEndian.PutUint64(b[:], number)
	binary.BigEndian.PutUint64(b[8:], m.sequence+1)
	binary.BigEndian.PutUint32(b[16:], crc32.Checksum(b[:16], castagnoli))
	if _, err := m.file.WriteAt(b[:], int64((m.sequence+1)%2)*markSlotSpacing); err != nil {
		return fmt.Errorf("storage: move the mark to group %d: %w", number, err)
	}
	m.group, m.sequence = number, m.sequence+1
	m.unsyncedCount++
	if m.unsyncedCount < groupsPerMarkSync {
		return nil
	}
	return m.sync()
}

func (m *durableMark) sync() error {
	if err := m.file.Sync(); err != nil {
		return fmt.Errorf("storage: sync the mark: %w", err)
	}
	m.unsyncedCount = 0
	return nil
}

func (m *durableMark) close() error {
	return errors.Join(m.sync(), m.file.Close())
}
