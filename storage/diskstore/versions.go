package diskstore

import (
	"bytes"
	"cmp"
	"errors"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
)

// Changes implements storage.Versions. Since it reads the versions up to that of the group, it doesn't block Save.
func (s *Store) Changes(since, at uint64, after []byte, visit func(storage.Write) error) error {
	if err := s.readers.enter(); err != nil {
		return err
	}
	defer s.readers.leave()
	if err := s.retention.PinAt(at); err != nil { // otherwise collectValueLogGarbage could delete values
		return err
	}
	defer s.Unpin(at)
	it, prefix, err := s.newStateIterator(since, at, engine.Selection{Version: lastVersion(at), AllVersions: since > 0})
	if err != nil {
		return err
	}
	defer it.Close()
	first := bytes.Clone(prefix)
	if after != nil {
		first = append(append(first, after...), 0) // the next possible key
	}
	var newest []byte // the last visited key; its older versions follow
	reader := valueReader{log: s.values.log}
	err = it.Walk(first, func(e *storage.Write) error {
		if err := s.readers.err(); err != nil {
			return err
		}
		if since > 0 && bytes.Equal(e.Key, newest) {
			return nil
		}
		newest = append(newest[:0], e.Key...)
		w := storage.Write{Key: e.Key[len(prefix):], Delete: e.Delete}
		if !w.Delete {
			var err error
			if w.Value, err = reader.value(e.Key, e.Value); err != nil {
				return err
			}
		}
		return visit(w)
	})
	if errors.Is(err, storage.ErrDamaged) {
		err = cmp.Or(s.retention.CheckAvailable(at), err)
	}
	return s.failIfDamaged(err)
}

// newStateIterator returns an iterator over the state at group at, and the prefix of its keys. If since is not 0, it
// only has the writes after that group. While it creates the iterator, no old state can be discarded. After that, the
// open iterator keeps Badger from deleting the tables that it needs. It sets Prefix and Since of the selection, whose
// Version must not be below the last one of group at.
func (s *Store) newStateIterator(
	since, at uint64, selection engine.Selection,
) (it *engine.Iterator, prefix []byte, err error) {
	err = s.retention.WhileAvailable(since, at, func(generation byte) (err error) {
		prefix = appendStateKey(nil, generation, nil)
		selection.Prefix = prefix
		if since > 0 {
			selection.Since = lastVersion(since)
		}
		it, err = s.db.NewIterator(selection)
		return err
	})
	return it, prefix, err
}

// Pin implements storage.Versions.
func (s *Store) Pin() (group uint64) { return s.retention.Pin() }

// Unpin implements storage.Versions.
func (s *Store) Unpin(group uint64) { s.discardVersionsBefore(s.retention.Unpin(group)) }

// Held implements storage.Versions.
func (s *Store) Held() (group uint64) { return s.retention.Held() }

// HeldChecksum implements storage.Versions.
func (s *Store) HeldChecksum() uint64 { return s.heldSummary.checksum }

// HeldBytes implements storage.Versions.
func (s *Store) HeldBytes() uint64 { return s.heldSummary.bytes }

// Kept implements storage.Versions.
func (s *Store) Kept() (group uint64) { return s.retention.Kept() }

// discardVersionsBefore allows compaction to delete versions that were replaced before this group.
func (s *Store) discardVersionsBefore(floor uint64) { s.db.AllowDiscardBefore(lastVersion(floor)) }
