package diskstore

import (
	"fmt"
	"os"
	"os/exec"
	"reflect"
	"sync"
	"testing"
	"time"

	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/ristretto/v2/z"
	"github.com/stretchr/testify/assert"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

// mergeAge is the age from which Badger merges tables within level 0.
const mergeAge = 10 * time.Second

// fillLevelZero writes until level 0 has at least this many tables.
func fillLevelZero(t *testing.T, s *Store, tables int) {
	for s.db.Levels()[0].NumTables < tables {
		var batch storage.Batch
		for i := range 100 {
			batch.Writes = append(batch.Writes, storage.Write{Key: fmt.Append(nil, i), Value: make([]byte, 1000)})
		}
		must(t, s.Save(batch))
	}
}

// A merge within level 0 drops a deletion while a slow compaction still holds the key. It only happens if the second of
// Badger's two compactors runs that compaction, so we try several stores.
func TestSlowCompactionRevivesNoKey(t *testing.T) {
	longtest.Only(t, "waits until tables are old")
	t.Parallel()
	key, resumed := []byte("deleted"), make(chan struct{})
	resume := sync.OnceFunc(func() { close(resumed) })
	defer resume()
	stores := make([]*Store, 10)
	for i := range stores {
		blocked := make(chan struct{})
		o := Options{Dir: t.TempDir(), Identity: goldenIdentity, FreeReserveBytes: 1, MemTableBytes: memTableBytesMin}
		must(t, Create(o))
		s := mustOpen(t, o)
		s.compactionGuard.awaitSpace = sync.OnceFunc(func() { close(blocked); <-resumed })
		must(t, s.Save(storage.Batch{Writes: []storage.Write{{Key: key, Value: []byte("value")}}}))
		fillLevelZero(t, s, 5)
		<-blocked
		must(t, s.Save(storage.Batch{Writes: []storage.Write{{Key: key, Delete: true}}}))
		fillLevelZero(t, s, 10)
		stores[i] = s
	}
	time.Sleep(mergeAge + time.Second)
	resume()
	for _, s := range stores {
		poll.Until(t, "the end of the compactions", func() (int, bool) {
			tables := s.db.Levels()[0].NumTables
			return tables, tables < 5
		})
		s.cache.clear()
		_, found, err := s.Get(key)
		must(t, err)
		assert.False(t, found, "violation of durability: a deleted key is back")
	}
}

func TestBadgerRevivesDeletedKeys(t *testing.T) {
	longtest.Only(t, "builds a program")
	t.Parallel()
	out, err := exec.Command("go", "run", "./testdata/badgermerge").Output()
	must(t, err)
	if string(out) != "before: Key not found, after: <nil>\n" {
		t.Errorf("the program prints %q: see whether Badger still has the faults of decision 0066", out)
	}
}

// Badger starts its compactors before we can reach its tables.
func TestOpenTouchesLevelZero(t *testing.T) {
	s := testStore(t, 1)
	must(t, s.Close())
	path, old := table.NewFilename(1, s.opts.Dir), time.Unix(1e9, 0)
	must(t, os.Chtimes(path, old, old))
	mustOpen(t, s.opts)
	info, err := os.Stat(path)
	must(t, err)
	assert.True(t, info.ModTime().After(old), "violation of durability: Badger may merge an old table")
}

func TestOtherFieldsOfBadgerAreRefused(t *testing.T) {
	type level struct {
		sync.RWMutex
		tables []int
	}
	type controller struct{ levels []*level }
	for _, db := range []any{&struct{}{}, &struct{ lc *controller }{&controller{[]*level{{tables: []int{1}}}}}} {
		_, err := findInternals(db)
		assert.ErrorIs(t, err, errBadgerVersion)
	}
}

// Badger itself only releases buffers after two seconds without a new table.
func TestIdleBuffersAreReleased(t *testing.T) {
	s := testStore(t, 0)
	pool := *privateField[*z.AllocatorPool](reflect.ValueOf(s.db).Elem(), "allocPool")
	b, err := findInternals(s.db)
	must(t, err)
	for range cap(b.idleBuffers) {
		pool.Return(z.NewAllocator(1, ""))
	}
	poll.Until(t, "the release of buffers", func() (int, bool) {
		pool.Return(pool.Get(1, ""))
		return len(b.idleBuffers), len(b.idleBuffers) <= idleBuffersMax
	})
}
