package diskstore

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"runtime"

	badger "github.com/dgraph-io/badger/v4"

	"github.com/epaxos/epaxos/storage"
)

// summary is the checksum and the sizes of one key, or their sums over several keys. The summary of a missing key is
// zero.
type summary struct {
	checksum      uint64
	bytes         uint64 // size of the key and its value
	valueLogBytes uint64 // space in the value log
	tableBytes    uint64 // approximate space in Badger's tables
	deletionBytes uint64 // the same for its deletion
}

// tableEntryBytes is about what Badger adds to a key in a table: its version, two headers, an offset and a filter.
const tableEntryBytes = 20

func (s summary) plus(o summary) summary {
	return summary{
		s.checksum + o.checksum, s.bytes + o.bytes, s.valueLogBytes + o.valueLogBytes, s.tableBytes + o.tableBytes,
		s.deletionBytes + o.deletionBytes,
	}
}

func (s summary) minus(o summary) summary {
	return summary{
		s.checksum - o.checksum, s.bytes - o.bytes, s.valueLogBytes - o.valueLogBytes, s.tableBytes - o.tableBytes,
		s.deletionBytes - o.deletionBytes,
	}
}

// summarize returns the summary of a value, or of the value that a pointer refers to.
func summarize(storedKey, value []byte, isPointer bool) summary {
	storedBytes := stateHeaderBytes + len(value) + paddingBytes(storedKey[2:], value)
	tableBytes := uint64(tableEntryBytes + len(storedKey) + storedBytes)
	deletionBytes := uint64(tableEntryBytes + len(storedKey) + paddingBytes(storedKey[2:], nil))
	if !isPointer {
		return summary{
			checksum: storage.EntryHash(storedKey[2:], value), bytes: uint64(len(storedKey[2:]) + len(value)),
			tableBytes: tableBytes, deletionBytes: deletionBytes,
		}
	}
	p := parsePointer(value)
	return summary{
		checksum: storage.EntryHashFromCRC(
			storedKey[2:], int(p.length), crc32.Checksum(storedKey, castagnoli), p.checksum),
		bytes:         uint64(len(storedKey[2:])) + uint64(p.length),
		valueLogBytes: uint64(entryBytes(storedKey, int(p.length))),
		tableBytes:    tableBytes,
		deletionBytes: deletionBytes,
	}
}

// summarizeStored verifies what Badger stores for a key, and returns its summary.
func summarizeStored(storedKey, stored []byte) (summary, error) {
	value, isPointer, err := parseStateValue(storedKey, stored)
	if err != nil {
		return summary{}, err
	}
	return summarize(storedKey, value, isPointer), nil
}

// summaryOf returns the summary of a key of the state.
func (s *Store) summaryOf(storedKey []byte) (summary, error) {
	stored, found, err := s.loadStored(storedKey)
	if !found {
		return summary{}, err
	}
	return summarizeStored(storedKey, stored)
}

// summaryAfterWrites returns the summary of a state after writes to distinct keys.
func (s *Store) summaryAfterWrites(total summary, generation byte, writes []storedWrite) (summary, error) {
	var key []byte
	for i := range writes {
		w := &writes[i]
		key = appendStateKey(key[:0], generation, w.Key)
		old, err := s.summaryOf(key)
		if err != nil {
			return total, err
		}
		if total = total.minus(old); !w.Delete {
			total = total.plus(summarize(key, w.Value, w.kind == kindPointer))
		}
	}
	return total, nil
}

// checksums follow each group in its record of the log. They describe the store after this group.
type checksums struct {
	state uint64
	held  uint64 // checksum of the held state, if there is one
}

const checksumsBytes = 8 + 8

func (c checksums) append(b []byte) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, c.state), c.held)
}

// parseGroupRecord splits a record of the log.
func parseGroupRecord(tag uint64, body []byte) (group []byte, c checksums, err error) {
	if tag&tagHasChecksums == 0 {
		return nil, c, fmt.Errorf("%w: the log has a record of format 1", storage.ErrFormat)
	}
	end := len(body) - checksumsBytes
	if end < 0 {
		return nil, c, fmt.Errorf("%w: a record of the log is cut short", storage.ErrDamaged)
	}
	return body[:end], checksums{binary.BigEndian.Uint64(body[end:]), binary.BigEndian.Uint64(body[end+8:])}, nil
}

// Checksum implements storage.Store.
func (s *Store) Checksum() uint64 { return s.checksums.state }

// StateBytes implements storage.Store.
func (s *Store) StateBytes() uint64 { return s.stateBytes }

// verifyChecksums computes the checksums from the data, and compares them with those of the newest group.
func (s *Store) verifyChecksums() (err error) {
	last, found := s.lastGroup.Load(), &s.checksums
	total, err := s.computeSummary(last)
	if err != nil {
		return err
	}
	found.state, s.stateBytes, s.stateTableBytes = total.checksum, total.bytes, total.tableBytes
	s.deletionBytes = total.deletionBytes
	s.retention.RestoreChecksum(found.state)
	if s.meta.heldGroup > 0 {
		if total, err = s.computeSummary(s.meta.heldGroup); err != nil {
			return err
		}
		found.held, s.heldBytes = total.checksum, total.bytes
	}
	return translateLogError(s.log.ReadTagged(last, func(_, tag uint64, body []byte) error {
		_, saved, err := parseGroupRecord(tag, body)
		switch {
		case err != nil:
			return err
		case s.meta.heldGroup > 0 && found.held != saved.held:
			return checksumError(s.meta.heldGroup, found.held, saved.held)
		case found.state != saved.state:
			return checksumError(last, found.state, saved.state)
		}
		return nil
	}))
}

func checksumError(group, found, saved uint64) error {
	return fmt.Errorf("%w: keys were lost or changed: the state of group %d has checksum %016x, but was saved with %016x",
		storage.ErrDamaged, group, found, saved)
}

// keysPerYield is the number of keys after which computeSummary lets other goroutines run.
const keysPerYield = 256

// computeSummary reads all keys of the state at a group. It does not read the value log.
func (s *Store) computeSummary(group uint64) (total summary, err error) {
	it, prefix, err := s.newStateIterator(lastVersion(group), 0, group, false)
	if err != nil {
		return total, err
	}
	defer it.Close()
	keys := 0
	err = walkItems(it, prefix, func(item *badger.Item, stored []byte) error {
		entry, err := summarizeStored(item.Key(), stored)
		total = total.plus(entry)
		if keys++; err != nil || keys%keysPerYield != 0 {
			return err
		}
		runtime.Gosched()
		return s.readers.err()
	})
	return total, err
}
