package diskstore

import (
	"cmp"
	"errors"
	"runtime"

	"github.com/epaxos/epaxos/storage"
)

// snapshot reads the versions up to that of a pinned group.
type snapshot struct {
	store       *Store
	group       uint64
	generation  byte           // generation of the state keys at this group
	deletedRuns deletedRunList // those that the store knew when the snapshot was opened, and those that it has found since
}

// At implements storage.Versions.
func (s *Store) At(group uint64) (storage.Snapshot, error) {
	if err := s.readers.enter(); err != nil {
		return nil, err
	}
	defer s.readers.leave()
	if err := s.retention.PinAt(group); err != nil {
		return nil, err
	}
	p := &snapshot{store: s, group: group, deletedRuns: s.deletedRuns.at(group)}
	err := s.retention.WhileAvailable(0, group, func(generation byte) error {
		p.generation = generation
		return nil
	})
	if err != nil {
		p.Close()
		return nil, err
	}
	return p, nil
}

// Get implements storage.Reader.
func (snap *snapshot) Get(key []byte) (value []byte, found bool, err error) {
	value, _, found, err = snap.getValuePrefix(key, storage.ValueBytesMax)
	return value, found, err
}

// Head implements storage.Reader.
func (snap *snapshot) Head(key []byte) ([]byte, int, bool, error) {
	return snap.getValuePrefix(key, storage.HeadBytes)
}

func (snap *snapshot) getValuePrefix(key []byte, n int) (value []byte, size int, found bool, err error) {
	s := snap.store
	if err := s.readers.enter(); err != nil {
		return nil, 0, false, err
	}
	defer s.readers.leave()
	storedKey := appendStateKey(make([]byte, 0, 2+len(key)), snap.generation, key)
	stored, found, err := s.db.Get(lastVersion(snap.group), storedKey)
	if err == nil && found {
		reader := valueReader{log: s.values.log}
		value, size, err = reader.valuePrefix(storedKey, stored, n)
	}
	// Availability must be checked after the read, because versions and values may be discarded while we are reading.
	if err = cmp.Or(s.retention.CheckAvailable(snap.group), err); err != nil || !found {
		return nil, 0, false, s.failIfDamaged(err)
	}
	return value, size, true, nil
}

// Scan implements storage.Reader. It always yields, because its caller gets no chance to let other goroutines run while
// it skips deleted keys. Otherwise, a few such scans would leave little time for the goroutine that saves.
func (snap *snapshot) Scan(scan storage.Scan, visit storage.Visitor) (storage.ScanResult, error) {
	s := snap.store
	if err := s.readers.enter(); err != nil {
		return storage.ScanResult{}, err
	}
	defer s.readers.leave()
	if scan.Yield == nil {
		scan.Yield = yieldProcessor
	}
	it, prefix, err := s.newStateIterator(0, snap.group, selectionOf(scan))
	if err != nil {
		return storage.ScanResult{}, err
	}
	scanner := scanner{
		scan: scan, it: it, version: lastVersion(snap.group), prefix: prefix, knownRuns: snap.deletedRuns,
		values: valueReader{log: s.values.log}, state: snap,
	}
	defer func() { scanner.it.Close() }()
	scanner.reopenIterator = func() error {
		if err := s.readers.err(); err != nil { // Close must not wait for a scan that finds no keys
			return err
		}
		next, _, err := s.newStateIterator(0, snap.group, selectionOf(scan))
		if err == nil {
			scanner.it.Close()
			scanner.it = next
		}
		return err
	}
	err = scanner.visitRange(func(e storage.Entry) error {
		if err := s.readers.err(); err != nil {
			return err
		}
		if len(e.Head) < e.Size {
			load := e.Load
			e.Load = func() ([]byte, error) {
				value, err := load()
				err = cmp.Or(s.retention.CheckAvailable(snap.group), err) // another state may have been adopted
				return value, s.failIfDamaged(err)
			}
		}
		return visit(e)
	})
	snap.deletedRuns = snap.deletedRuns.union(scanner.foundRuns) // a transaction can scan the same range many times
	s.deletedRuns.add(snap.group, scanner.foundRuns)
	if errors.Is(err, storage.ErrDamaged) {
		err = cmp.Or(s.retention.CheckAvailable(snap.group), err)
	}
	return scanner.result, s.failIfDamaged(err)
}

// getStored returns what Badger stores for a key.
func (snap *snapshot) getStored(storedKey []byte) (stored []byte, found bool, err error) {
	stored, found, err = snap.store.db.Get(lastVersion(snap.group), storedKey)
	return stored, found, cmp.Or(snap.store.retention.CheckAvailable(snap.group), err) // see getValuePrefix
}

func yieldProcessor() error {
	runtime.Gosched()
	return nil
}

// Close implements storage.Snapshot.
func (snap *snapshot) Close() {
	if snap.store.readers.enter() == nil { // if the store is closed, there is nothing to discard
		defer snap.store.readers.leave()
		snap.store.Unpin(snap.group)
	}
}
