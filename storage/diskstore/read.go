package diskstore

import (
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
)

// getStoredCached returns what Badger stores for a key of the state. It may use the memory of buffer, which can be nil.
func (s *Store) getStoredCached(buffer, storedKey []byte) (stored []byte, found bool, err error) {
	stored, cached, changeCount := s.cache.get(buffer, storedKey)
	if cached {
		return stored, len(stored) > 0, s.db.Err()
	}
	stored, found, err = s.db.Get(engine.NewestVersion, storedKey)
	if err == nil && found == (len(stored) > 0) { // else it is damaged
		s.cache.fill(storedKey, stored, changeCount)
	}
	return stored, found, err
}

// Get implements storage.Reader.
func (s *Store) Get(key []byte) (value []byte, found bool, err error) {
	value, _, found, err = s.getValuePrefix(key, storage.ValueBytesMax)
	return value, found, err
}

// Head implements storage.Reader.
func (s *Store) Head(key []byte) ([]byte, int, bool, error) {
	return s.getValuePrefix(key, storage.HeadBytes)
}

func (s *Store) getValuePrefix(key []byte, n int) (value []byte, size int, found bool, err error) {
	if err := s.readers.err(); err != nil {
		return nil, 0, false, err
	}
	s.keyBuffer = appendStateKey(s.keyBuffer[:0], byte(s.generation.Load()), key)
	stored, found, err := s.getStoredCached(nil, s.keyBuffer)
	if err != nil || !found {
		return nil, 0, false, s.failIfDamaged(err)
	}
	reader := valueReader{log: s.values.log}
	value, size, err = reader.valuePrefix(s.keyBuffer, stored, n)
	return value, size, err == nil, s.failIfDamaged(err)
}

// Prefetch puts a key into the cache, so that a Get or Head is fast soon afterwards. Any goroutine may call it. Errors
// are left for that read.
func (s *Store) Prefetch(key []byte) {
	if s.readers.enter() != nil {
		return
	}
	defer s.readers.leave()
	storedKey := appendStateKey(make([]byte, 0, 2+len(key)), byte(s.generation.Load()), key)
	if !s.cache.has(storedKey) {
		_, _, _ = s.getStoredCached(nil, storedKey)
	}
}

// Scan implements storage.Reader.
func (s *Store) Scan(scan storage.Scan, visit storage.Visitor) (storage.ScanResult, error) {
	if err := s.readers.err(); err != nil {
		return storage.ScanResult{}, err
	}
	group := s.lastGroup.Load() // first, because the iterator may or may not show a later one
	prefix := appendStateKey(nil, byte(s.generation.Load()), nil)
	selection := selectionOf(scan)
	selection.Prefix = prefix
	it, err := s.db.NewIterator(selection)
	if err != nil {
		return storage.ScanResult{}, err
	}
	defer it.Close()
	scanner := scanner{
		scan: scan, it: it, version: engine.NewestVersion, prefix: prefix, knownRuns: s.deletedRuns.at(group),
		values: valueReader{log: s.values.log}, state: s,
	}
	err = scanner.visitRange(visit)
	s.deletedRuns.add(group, scanner.foundRuns)
	return scanner.result, s.failIfDamaged(err)
}

// getStored returns what Badger stores for a key. Like a scan, it leaves the cache alone.
func (s *Store) getStored(storedKey []byte) (stored []byte, found bool, err error) {
	return s.db.Get(engine.NewestVersion, storedKey)
}

// iterate visits the newest keys and values with a prefix, beginning with first.
func (s *Store) iterate(prefix, first []byte, visit func(key, value []byte) error) error {
	it, err := s.db.NewIterator(engine.Selection{Prefix: prefix, Version: engine.NewestVersion})
	if err != nil {
		return err
	}
	defer it.Close()
	return it.Walk(first, func(e *storage.Write) error { return visit(e.Key, e.Value) })
}
