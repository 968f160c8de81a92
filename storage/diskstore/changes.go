package diskstore

import (
	"bytes"
	"cmp"
	"errors"

	badger "github.com/dgraph-io/badger/v4"

	"github.com/epaxos/epaxos/storage"
)

// Changes implements storage.Versions. Since it reads the versions up to that of the group, it doesn't block Save.
func (s *Store) Changes(since, at uint64, after []byte, visit func(storage.Write) error) error {
	if err := s.readers.enter(); err != nil {
		return err
	}
	defer s.readers.leave()
	if err := s.retention.PinAt(at); err != nil { // otherwise collectValues could delete values
		return err
	}
	defer s.Unpin(at)
	it, prefix, err := s.newStateIterator(lastVersion(at), since, at, since > 0)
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
	err = walkItems(it, first, func(item *badger.Item, stored []byte) error {
		if err := s.readers.err(); err != nil {
			return err
		}
		if since > 0 && bytes.Equal(item.Key(), newest) {
			return nil
		}
		newest = append(newest[:0], item.Key()...)
		w := storage.Write{Key: item.Key()[len(prefix):], Delete: item.IsDeletedOrExpired()}
		if !w.Delete {
			var err error
			if w.Value, err = reader.value(item.Key(), stored); err != nil {
				return err
			}
		}
		return visit(w)
	})
	if errors.Is(err, storage.ErrDamaged) {
		return cmp.Or(s.retention.CheckAvailable(at), err)
	}
	return err
}

// newStateIterator returns an iterator over the state at group at, and the prefix of its keys. If since is not 0, it
// only has the writes after that group. While it creates the iterator, no old state can be discarded. After that, the
// open iterator keeps Badger from deleting the tables that it needs. Unless all is set, it skips deleted keys and old
// versions. It reads up to version, which must not be below the last one of group at.
func (s *Store) newStateIterator(version, since, at uint64, all bool) (it iterator, prefix []byte, err error) {
	err = s.retention.WhileAvailable(since, at, func(generation byte) (err error) {
		prefix = appendStateKey(nil, generation, nil)
		o := badger.IteratorOptions{Prefix: prefix, AllVersions: all}
		if since > 0 {
			o.SinceTs = lastVersion(since)
		}
		it, err = s.newIterator(version, o)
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
func (s *Store) HeldChecksum() uint64 { return s.checksums.held }

// HeldBytes implements storage.Versions.
func (s *Store) HeldBytes() uint64 { return s.heldBytes }

// Kept implements storage.Versions.
func (s *Store) Kept() (group uint64) { return s.retention.Kept() }

// discardVersionsBefore allows compaction to delete versions that were replaced before this group.
func (s *Store) discardVersionsBefore(floor uint64) { s.db.SetDiscardTs(lastVersion(floor)) }
