package engine

import (
	"os"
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

// A merge within level 0 drops a deletion while a slow compaction still holds the key. It only happens if the second of
// Badger's two compactors runs that compaction, so we try several databases.
func TestSlowCompactionRevivesNoKey(t *testing.T) {
	longtest.Only(t, "waits until tables are old")
	t.Parallel()
	key, resumed := []byte("deleted"), make(chan struct{})
	resume := sync.OnceFunc(func() { close(resumed) })
	defer resume()
	dbs := make([]*DB, 10)
	for i := range dbs {
		db, blocked := newDB(t), make(chan struct{})
		db.guard.awaitSpace = sync.OnceFunc(func() { close(blocked); <-resumed })
		db.AllowDiscardBefore(NewestVersion)
		fill := func(tables int) { // with tables that overlap, so that one compaction takes all
			for db.badger.Levels()[0].NumTables < tables {
				commit(t, db, storage.Write{Key: []byte("a"), Value: make([]byte, 100_000)})
			}
		}
		commit(t, db, storage.Write{Key: key, Value: []byte("value")})
		fill(5)
		<-blocked
		commit(t, db, storage.Write{Key: key, Delete: true})
		fill(10)
		dbs[i] = db
	}
	time.Sleep(mergeAge + time.Second)
	resume()
	for _, db := range dbs {
		poll.Until(t, "the end of the compactions", func() (int, bool) {
			tables := db.badger.Levels()[0].NumTables
			return tables, tables < 5
		})
		_, found, err := db.Get(NewestVersion, key)
		must(t, err)
		assert.False(t, found, "violation of durability: a deleted key is back")
	}
}

// A table of an earlier run must not look old to the first compaction.
func TestOpenPostdatesLevelZero(t *testing.T) {
	db := newDB(t)
	commitNewKeys(t, db)
	db = reopen(t, db)
	path, old := table.NewFilename(1, db.opts.Dir), time.Unix(1e9, 0)
	must(t, os.Chtimes(path, old, old))
	reopen(t, db).private.readLevel(0, func(tables []*table.Table) {
		assert.Negative(t, time.Since(tables[0].CreatedAt), "violation of durability: Badger may merge an old table")
	})
}

// Badger itself only releases buffers after two seconds without a new table.
func TestIdleBuffersAreReleased(t *testing.T) {
	db := newDB(t)
	pool := *fieldPointer[*z.AllocatorPool](reflect.ValueOf(db.badger).Elem(), "allocPool")
	b := db.private
	for range cap(b.idleBuffers) {
		pool.Return(z.NewAllocator(1, ""))
	}
	poll.Until(t, "the release of buffers", func() (int, bool) {
		pool.Return(pool.Get(1, ""))
		return len(b.idleBuffers), len(b.idleBuffers) <= idleBuffersMax
	})
}
