package diskstore

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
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

// isUndoVersion reports whether undoInterruptedChange writes in this version. Attempts have even steps, and their undos
// odd ones.
func isUndoVersion(version uint64) bool {
	return version%2 == 1 && version != lastVersion(version>>stepBits)
}

// mayBeCommittedAfter is engine.Options.MayBeCommittedAfter. Versions ascend, with one exception: after an undo, Stage
// writes in the last version of the previous group.
//
// A start may still replay a flushed log of the newest version. This revives no key of the state. It can revive an old
// stagedRecord, which a newer one hides, or a key of a dropped transfer, which the checksum of the transfer that reuses
// its generation reveals.
func mayBeCommittedAfter(version, higher uint64) bool {
	return isUndoVersion(higher) && version == lastVersion(higher>>stepBits-1)
}

const attemptBytes = 8 + 2 + 1 + 4

func (a commitAttempt) entries() []storage.Write {
	return []storage.Write{{Key: []byte{prefixCommitAttempt}, Value: a.encode()}}
}

func (a commitAttempt) encode() []byte {
	b := binary.BigEndian.AppendUint64(nil, a.group)
	b = binary.BigEndian.AppendUint16(b, uint16(a.step))
	if a.undone {
		b = append(b, 1)
	} else {
		b = append(b, 0)
	}
	return binary.BigEndian.AppendUint32(b, stateEntryCRC([]byte{prefixCommitAttempt}, b))
}

func parseAttempt(b []byte) (a commitAttempt, err error) {
	const sumAt = attemptBytes - 4
	if len(b) != attemptBytes ||
		binary.BigEndian.Uint32(b[sumAt:]) != stateEntryCRC([]byte{prefixCommitAttempt}, b[:sumAt]) {
		return a, fmt.Errorf("%w: the record of a large change does not fit its checksum", storage.ErrDamaged)
	}
	if b[10] > 1 {
		return a, fmt.Errorf("%w: the record of a large change has state %d", storage.ErrDamaged, b[10])
	}
	return commitAttempt{binary.BigEndian.Uint64(b), uint64(binary.BigEndian.Uint16(b[8:])), b[10] == 1}, nil
}

// commitFirstPartsIfLarge commits the first parts of entries that exceed bytesMax. It returns the rest, which the
// caller must commit with the meta record.
func (s *Store) commitFirstPartsIfLarge(
	number uint64, entries []storage.Write, bytesMax int,
) (rest []storage.Write, err error) {
	if txnBytes(entries) <= bytesMax {
		return entries, nil
	}
	version, err := s.beginMultiTxnChange(number)
	if err != nil {
		return nil, err
	}
	return s.commitAllButLast(version, entries, bytesMax)
}

// beginMultiTxnChange records that the changes of a group need several transactions, and returns their version.
func (s *Store) beginMultiTxnChange(number uint64) (version uint64, err error) {
	// This clears undone, which an earlier attempt may have set.
	s.nextCommitAttempt = commitAttempt{group: number, step: s.nextCommitAttempt.step}
	version = versionOf(number, s.nextCommitAttempt.step)
	return version, s.commit(version, s.nextCommitAttempt.entries())
}

// undoInterruptedChange undoes a large change that was interrupted. It can be interrupted as well, and is then
// repeated.
func (s *Store) undoInterruptedChange() error {
	value, found, err := s.db.Get(engine.NewestVersion, []byte{prefixCommitAttempt})
	if err != nil || !found {
		return err
	}
	a, err := parseAttempt(value)
	if err != nil || a.group <= s.meta.lastStateChangeGroup {
		return err
	}
	if !a.undone {
		version := versionOf(a.group, a.step)
		a.step++
		if err := s.undoVersion(version); err != nil {
			return fmt.Errorf("undo an interrupted change of group %d: %w", a.group, err)
		}
		a.undone = true
		if err := s.commit(version+1, a.entries()); err != nil {
			return err
		}
	}
	a.step++
	s.nextCommitAttempt = a
	return nil
}

// undoVersion sets all keys of the state that were written in this version back to their previous values, using the
// next version.
func (s *Store) undoVersion(version uint64) error {
	prefix := []byte{prefixState}
	it, err := s.db.NewIterator(
		engine.Selection{Prefix: prefix, Version: engine.NewestVersion, Since: version - 1, AllVersions: true})
	if err != nil {
		return err
	}
	defer it.Close()
	var previous []storage.Write
	size := 0
	err = it.Walk(prefix, func(e *storage.Write) error {
		if it.Version() != version {
			return nil
		}
		value, found, err := s.db.Get(version-1, e.Key)
		if err != nil {
			return err
		}
		entry := storage.Write{Key: bytes.Clone(e.Key), Value: value, Delete: !found}
		previous, size = append(previous, entry), size+entry.Bytes()
		if size > s.BatchBytesMax()/2 {
			err = s.commit(version+1, previous)
			previous, size = nil, 0
		}
		return err
	})
	if err != nil {
		return err
	}
	return s.commit(version+1, previous)
}
