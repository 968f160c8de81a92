package diskstore

import (
	"errors"
	"reflect"
	"testing"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/table"

	"github.com/epaxos/epaxos/verification/longtest"
)

// ErrStopped is returned by a store after StopAfter.
var ErrStopped = errors.New("stopped")

// StopAfter makes a store with these options fail after this number of transactions, as if the process had been
// killed.
func StopAfter(o *Options, transactions int) {
	o.stepHook = func() error {
		transactions--
		if transactions < 0 {
			return ErrStopped
		}
		return nil
	}
}

// StopAfter makes an open store fail after this number of transactions.
func (s *Store) StopAfter(transactions int) { StopAfter(&s.opts, transactions) }

// Abandon ends the goroutines of a stopped store. It may still write to the directory, so the test must use a copy.
func (s *Store) Abandon() {
	_ = s.badger().Close()
	_ = s.db.Close()
}

// badger returns the database inside of the engine.
func (s *Store) badger() *badger.DB {
	return *privateField[*badger.DB](reflect.ValueOf(s.db).Elem(), "badger")
}

func privateField[T any](of reflect.Value, name string) *T {
	field := of.FieldByName(name)
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Interface().(*T)
}

// Dir returns the data directory.
func (s *Store) Dir() string { return s.opts.Dir }

// ShortenScrubRetries makes a scrub report damage sooner.
func (s *Store) ShortenScrubRetries() { s.scrubRetries = 2 }

// Seeds lists the seeds of a random test.
var Seeds = longtest.SeedFlags()

// HasTables reports whether Badger has flushed a memory table, which it does in the background.
func (s *Store) HasTables() bool { return len(s.db.TableIDs()) > 0 }

// In the tests of this package, scans remember every deleted run.
func init() { deletedRunEntriesMin = 0 }

// RememberOnlyLongRuns undoes that for a benchmark.
func RememberOnlyLongRuns(b *testing.B) {
	deletedRunEntriesMin = entriesPerSeek
	b.Cleanup(func() { deletedRunEntriesMin = 0 })
}

// OpenUnverified makes Open treat a directory like a large one, of which it reads no keys.
func OpenUnverified(o Options) (*Store, error) {
	o.opensUnverified = true
	return Open(o)
}

// Flatten compacts all tables. It returns early if the store fails.
func (s *Store) Flatten() { s.db.Flatten(func() bool { return false }) }

// TablePaths returns the files of the tables in use. Badger has our copies of their indexes by then, which it gets with
// the first read. Until that read, the pages of a table have only just been written, so no disk can have changed them.
func (s *Store) TablePaths() (paths []string) {
	for _, id := range s.db.TableIDs() {
		paths = append(paths, table.NewFilename(id, s.opts.Dir))
	}
	_, _, _ = s.db.Get(0, []byte{prefixMeta})
	return paths
}
