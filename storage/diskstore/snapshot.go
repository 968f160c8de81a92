package diskstore

import (
	"cmp"
	"errors"
	"runtime"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
)

// snapshot reads the versions up to that of a pinned group.
type snapshot struct {
	store       *Store
	group       uint64
	generation  byte    // generation of the state keys at this group
	deletedRuns runList // those that the store knew when the snapshot was opened, and those that it has found since
	// A scan calls yield regularly, because its caller gets no chance to let other goroutines run while the scan skips
	// deleted keys. Otherwise, a few such scans would leave little time for the goroutine that saves.
	yield func() error
}

var _ storage.YieldingSnapshot = (*snapshot)(nil)

// SetYield implements storage.YieldingSnapshot.
func (snap *snapshot) SetYield(yield func() error) { snap.yield = yield }

// At implements storage.Versions.
func (s *Store) At(group uint64) (storage.Snapshot, error) {
	if err := s.readers.enter(); err != nil {
		return nil, err
	}
	defer s.readers.leave()
	if err := s.retention.PinAt(group); err != nil {
		return nil, err
	}
	p := &snapshot{
		store: s, group: group, deletedRuns: s.deletedRuns.at(group),
		yield: func() error { runtime.Gosched(); return nil },
	}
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

// Get implements storage.Snapshot.
func (snap *snapshot) Get(key []byte) (value []byte, found bool, err error) {
	value, _, found, err = snap.getValuePrefix(key, storage.ValueBytesMax)
	return value, found, err
}

// Head implements storage.HeadReader.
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
		return nil, 0, false, err
	}
	return value, size, true, nil
}

// Scan implements storage.Snapshot.
func (snap *snapshot) Scan(from, to []byte, visit func(key, value []byte) error) error {
	return snap.ScanHeads(from, to, loadValues(visit))
}

// ScanHeads implements storage.HeadReader.
func (snap *snapshot) ScanHeads(from, to []byte, visit storage.HeadVisitor) error {
	s := snap.store
	if err := s.readers.enter(); err != nil {
		return err
	}
	defer s.readers.leave()
	it, prefix, err := s.newStateIterator(engine.Newest, 0, snap.group, true) // see scanner
	if err != nil {
		return err
	}
	scan := scanner{
		it: it, version: lastVersion(snap.group), prefix: prefix, knownRuns: snap.deletedRuns,
		values: valueReader{log: s.values.log}, yield: snap.yield,
	}
	defer func() { scan.it.Close() }()
	scan.reopen = func() error {
		if err := s.readers.err(); err != nil { // Close must not wait for a scan that finds no keys
			return err
		}
		next, _, err := s.newStateIterator(engine.Newest, 0, snap.group, true)
		if err == nil {
			scan.it.Close()
			scan.it = next
		}
		return err
	}
	err = scan.visitRange(from, to, func(key, head []byte, size int, load func() ([]byte, error)) error {
		if err := s.readers.err(); err != nil {
			return err
		}
		if len(head) == size {
			return visit(key, head, size, load)
		}
		return visit(key, head, size, func() ([]byte, error) {
			value, err := load()
			return value, cmp.Or(s.retention.CheckAvailable(snap.group), err) // another state may have been adopted
		})
	})
	snap.deletedRuns = snap.deletedRuns.union(scan.foundRuns) // a transaction can scan the same range many times
	s.deletedRuns.add(snap.group, scan.foundRuns)
	if errors.Is(err, storage.ErrDamaged) {
		return cmp.Or(s.retention.CheckAvailable(snap.group), err)
	}
	return err
}

// Close implements storage.Snapshot.
func (snap *snapshot) Close() {
	if snap.store.readers.enter() == nil { // if the store is closed, there is nothing to discard
		defer snap.store.readers.leave()
		snap.store.Unpin(snap.group)
	}
}
