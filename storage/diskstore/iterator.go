package diskstore

import (
	"sync"

	badger "github.com/dgraph-io/badger/v4"
)

// iterator is an iterator of Badger whose Close does not wait for the deletion of tables.
//
// An iterator keeps all tables that it might read. If a compaction replaces them meanwhile, whoever releases them last
// deletes their files, which can take seconds. This must not happen on the event loop or in a request.
type iterator struct {
	*badger.Iterator
	store           *Store
	compactionCount uint64 // compactions that had finished before it was created
}

// newIterator returns an iterator over the versions up to the given one.
func (s *Store) newIterator(version uint64, o badger.IteratorOptions) (iterator, error) {
	it := iterator{store: s, compactionCount: s.compactionGuard.finished.get()}
	err := catchPanic("begin to iterate", func() error {
		// The transaction is not discarded, because the iterator may be closed later. It holds no resources.
		it.Iterator = s.db.NewTransactionAt(version, false).NewIterator(o)
		return nil
	})
	if err != nil {
		return iterator{}, err
	}
	// One check suffices, because the iterator keeps the tables that it has now.
	if err := s.compactionGuard.checkNoTableLost(); err != nil {
		it.Close()
		return iterator{}, err
	}
	return it, nil
}

// Close releases the tables of the iterator, in the background if some of them may have been replaced. It must be
// called exactly once.
func (it iterator) Close() {
	s := it.store
	// Until a compaction has finished, the guard keeps its inputs.
	if s.compactionGuard.finished.runIfUnchanged(it.compactionCount, it.Iterator.Close) {
		return
	}
	if s.readers.enter() != nil { // the store has stopped
		it.Iterator.Close()
		return
	}
	go func() {
		defer s.readers.leave()
		it.Iterator.Close()
	}()
}

// compactionCounter counts finished compactions. It is safe for concurrent use.
type compactionCounter struct {
	mu    sync.RWMutex
	count uint64
}

func (c *compactionCounter) get() uint64 {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.count
}

func (c *compactionCounter) increment() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.count++
}

// runIfUnchanged calls f if the counter still equals count, and reports whether it did. increment waits for f.
func (c *compactionCounter) runIfUnchanged(count uint64, f func()) bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.count != count {
		return false
	}
	f()
	return true
}
