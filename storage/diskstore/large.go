package diskstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	badger "github.com/dgraph-io/badger/v4"

	"github.com/epaxos/epaxos/storage"
)

// If the changes of a group don't fit into one transaction of Badger, they are committed in several transactions with
// the same version. The last of them writes the meta record. If the process is killed before that, Open undoes the
// changes. It sets each key of this version back to its previous value. If the group is saved again, this is a new
// attempt.

// commitAttempt specifies the Badger version of the next commit, as a group and a step, see stepBits. It is also the
// content of a record that is written before the first transaction of a large change, and again after it has been
// undone.
type commitAttempt struct {
	group  uint64
	step   uint64
	undone bool
}

// isUndoVersion reports whether undoLarge writes in this version. Attempts have even steps, and their undos odd ones.
func isUndoVersion(version uint64) bool {
	return version%2 == 1 && version != lastVersion(version>>stepBits)
}

const attemptBytes = 8 + 2 + 1 + 4

func (a commitAttempt) encode() []byte {
	b := binary.BigEndian.AppendUint64(nil, a.group)
	b = binary.BigEndian.AppendUint16(b, uint16(a.step))
	if a.undone {
		b = append(b, 1)
	} else {
		b = append(b, 0)
	}
	return binary.BigEndian.AppendUint32(b, stateEntryCRC([]byte{prefixAttempt}, b))
}

func parseAttempt(b []byte) (a commitAttempt, err error) {
	if len(b) != attemptBytes ||
		binary.BigEndian.Uint32(b[attemptBytes-4:]) != stateEntryCRC([]byte{prefixAttempt}, b[:attemptBytes-4]) {
		return a, fmt.Errorf("%w: the record of a large change does not fit its checksum", storage.ErrDamaged)
	}
	if b[10] > 1 {
		return a, fmt.Errorf("%w: the record of a large change has state %d", storage.ErrDamaged, b[10])
	}
	return commitAttempt{binary.BigEndian.Uint64(b), uint64(binary.BigEndian.Uint16(b[8:])), b[10] == 1}, nil
}

// applyLarge commits the first parts of writes that do not fit into one transaction. It returns the rest, which the
// caller must commit with the meta record.
func (s *Store) applyLarge(number uint64, generation byte, writes []storedWrite) (rest []storedWrite, err error) {
	limit := s.BatchBytesMax() - storage.BatchBytesOverhead
	if txnBytes(writes) <= limit {
		return writes, nil
	}
	rest = writes
	version, err := s.beginLarge(number)
	for err == nil {
		n := countFitting(rest, limit)
		if n == len(rest) {
			return rest, nil
		}
		part := rest[:n]
		rest = rest[n:]
		err = s.transactAt(version, part, func(w *txnWriter) error { return w.writeAll(generation, part) })
	}
	return nil, err
}

// beginLarge records that the changes of a group need several transactions, and returns their version.
func (s *Store) beginLarge(number uint64) (version uint64, err error) {
	s.attempt = commitAttempt{group: number, step: s.attempt.step} // clears undone, which an earlier attempt may have set
	version = versionOf(number, s.attempt.step)
	return version, s.transactAt(version, nil, func(w *txnWriter) error {
		return w.txn.Set([]byte{prefixAttempt}, s.attempt.encode())
	})
}

// lastWritePerKey removes each write that a later one replaces. If a key were written twice in the same version, Badger
// could apply the writes in any order.
func lastWritePerKey(writes []storage.Write) []storage.Write {
	sorted := true // strictly ascending keys have no duplicates
	for i := 1; i < len(writes) && sorted; i++ {
		sorted = bytes.Compare(writes[i-1].Key, writes[i].Key) < 0
	}
	if sorted {
		return writes
	}
	last := make(map[string]int, len(writes))
	for i := range writes {
		last[string(writes[i].Key)] = i
	}
	if len(last) == len(writes) {
		return writes
	}
	kept := make([]storage.Write, 0, len(last))
	for i := range writes {
		if last[string(writes[i].Key)] == i {
			kept = append(kept, writes[i])
		}
	}
	return kept
}

// countFitting returns the number of writes that fit into this size. It is at least one.
func countFitting(writes []storedWrite, bytesMax int) (n int) {
	for size := 0; n < len(writes); n++ {
		if size += writes[n].Bytes(); size > bytesMax && n > 0 {
			break
		}
	}
	return n
}

// undoLarge undoes a large change that was interrupted. It can be interrupted as well, and is then repeated.
func (s *Store) undoLarge() error {
	value, found, err := s.readNewest([]byte{prefixAttempt})
	if err != nil || !found {
		return err
	}
	a, err := parseAttempt(value)
	if err != nil || a.group <= s.meta.appliedGroup {
		return err
	}
	if !a.undone {
		version := versionOf(a.group, a.step)
		a.step++
		if err := s.undoVersion(version); err != nil {
			return fmt.Errorf("undo an interrupted change of group %d: %w", a.group, err)
		}
		a.undone = true
		err := s.transactAt(version+1, nil, func(w *txnWriter) error { return w.txn.Set([]byte{prefixAttempt}, a.encode()) })
		if err != nil {
			return err
		}
	}
	a.step++
	s.attempt = a
	return nil
}

// undoVersion sets all keys of the state that were written in this version back to their previous values, using the
// next version.
func (s *Store) undoVersion(version uint64) error {
	before := s.db.NewTransactionAt(version-1, false)
	defer before.Discard()
	it, err := s.newIterator(newestVersion, badger.IteratorOptions{
		Prefix: []byte{prefixState}, AllVersions: true, SinceTs: version - 1,
	})
	if err != nil {
		return err
	}
	defer it.Close()
	var keys []badger.Entry // without a value if the key is to be deleted
	size := 0
	flush := func() error {
		err := s.transactAt(version+1, nil, func(w *txnWriter) error {
			for i := range keys {
				var err error
				if keys[i].Value == nil {
					err = w.txn.Delete(keys[i].Key)
				} else {
					err = w.txn.SetEntry(&keys[i])
				}
				if err != nil {
					return err
				}
			}
			return nil
		})
		keys, size = nil, 0
		return err
	}
	err = walkItems(it, []byte{prefixState}, func(item *badger.Item, _ []byte) error {
		if item.Version() != version {
			return nil
		}
		key := item.KeyCopy(nil)
		value, _, err := s.readKey(before, key)
		if err != nil {
			return err
		}
		keys = append(keys, badger.Entry{Key: key, Value: value})
		if size += storage.WriteBytesOverhead + len(key) + len(value); size > s.BatchBytesMax()/2 {
			return flush()
		}
		return nil
	})
	return errors.Join(err, flush())
}
