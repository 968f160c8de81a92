package engine

import (
	"reflect"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/stretchr/testify/require"
)

// blockIteratorClose makes the Close of the last open iterator hang until unblock is called, like a slow deletion.
func blockIteratorClose(db *DB) (unblock func()) {
	mu := fieldPointer[sync.RWMutex](reflect.ValueOf(db.badger).Elem().FieldByName("vlog"), "filesLock")
	mu.RLock()
	return sync.OnceFunc(mu.RUnlock)
}

// An iterator that outlasts a compaction is the last to release its inputs.
func TestIteratorDoesNotWaitForDeletedTables(t *testing.T) {
	db, inputs := dbWithTwoLevels(t)
	it, err := db.NewIterator(Selection{Version: NewestVersion})
	must(t, err)
	require.True(t, db.Flatten(never))
	unblock := blockIteratorClose(db)
	defer unblock()
	requireReturn(t, "the iterator deletes the tables itself", it.Close)
	unblock()
	must(t, db.Close())
	for _, table := range inputs {
		require.NoFileExists(t, table)
	}
}

func TestGuardIsUnlockedWhileItDeletesTables(t *testing.T) {
	db, _ := dbWithTwoLevels(t)
	unblock := blockIteratorClose(db)
	flattened := make(chan error, 1)
	go func() { flattened <- db.badger.Flatten(1) }()
	defer func() { unblock(); require.NoError(t, <-flattened) }()
	g := db.guard
	require.Eventually(t, func() bool { return g.finishedCount.get() > 0 }, time.Minute, time.Millisecond)
	requireReturn(t, "a reader waits for the deletion", func() {
		g.mu.Lock() // like a reader that has found the compaction unverified a moment before
		defer g.mu.Unlock()
		g.verifyCommit()
	})
}

// The next start undoes a compaction whose inputs still exist, so nobody may delete them after the lock is released.
func TestReleaseWaitsForDeletedTables(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, began := &DB{}, time.Now()
		db.closingIterators.Go(func() { time.Sleep(time.Minute) })
		_ = db.ReleaseAfterFailure()
		assert.Equal(t, time.Minute, time.Since(began), "violation of durability: the directory is released too early")
		db.closingIterators.Wait()
	})
}
