package diskstore

import (
	"os"
	"path/filepath"
	"reflect"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
)

// storeWithTables returns a store with overlapping tables in two levels, and the files of these tables.
func storeWithTables(t *testing.T) (b *Store, tables []string) {
	b = testStore(t, 1)
	must(t, b.Close())
	compactClosed(t, b.opts)
	b, err := Open(b.opts)
	must(t, err)
	mustSave(t, b, storage.Batch{Writes: []storage.Write{{Key: []byte("k"), Value: []byte("w")}}})
	must(t, b.Close())
	b, err = Open(b.opts)
	must(t, err)
	t.Cleanup(func() { _ = b.Close() })
	tables, err = filepath.Glob(filepath.Join(b.opts.Dir, "*.sst"))
	must(t, err)
	require.Len(t, tables, 2)
	return b, tables
}

// blockIteratorClose makes the Close of the last open iterator hang until unblock is called, like a slow deletion.
func blockIteratorClose(b *Store) (unblock func()) {
	mu := privateField[sync.RWMutex](reflect.ValueOf(b.db).Elem().FieldByName("vlog"), "filesLock")
	mu.RLock()
	return sync.OnceFunc(mu.RUnlock)
}

// requireReturn fails the test if f hangs.
func requireReturn(t *testing.T, message string, f func()) {
	t.Helper()
	returned := make(chan struct{})
	go func() { f(); close(returned) }()
	select {
	case <-returned:
	case <-time.After(30 * time.Second):
		t.Fatal("violation of progress:", message)
	}
}

// A scan that outlasts a compaction is the last to release its inputs.
func TestScanDoesNotWaitForDeletedTables(t *testing.T) {
	b, tables := storeWithTables(t)
	unblock := blockIteratorClose(b)
	defer unblock()
	var err error
	requireReturn(t, "the scan deletes the tables itself", func() {
		err = b.Scan(nil, nil, func(_, _ []byte) error { return b.db.Flatten(1) })
	})
	require.NoError(t, err)
	require.EqualValues(t, 1, b.compactionGuard.finished.get())
	require.Equal(t, 1, b.readers.readerCount, "Close would not wait for the deletion")
	unblock()
	require.NoError(t, b.Close())
	for _, table := range tables {
		require.NoFileExists(t, table)
	}
}

func TestGuardIsUnlockedWhileItDeletesTables(t *testing.T) {
	b, _ := storeWithTables(t)
	unblock := blockIteratorClose(b)
	flattened := make(chan error, 1)
	go func() { flattened <- b.db.Flatten(1) }()
	defer func() { unblock(); require.NoError(t, <-flattened) }()
	g := b.compactionGuard
	require.Eventually(t, func() bool { return g.finished.get() > 0 }, time.Minute, time.Millisecond)
	requireReturn(t, "a reader waits for the deletion", func() {
		g.mu.Lock() // like a reader that has found the compaction unverified a moment before
		defer g.mu.Unlock()
		g.verifyCommit()
	})
}

// The next start undoes a compaction whose inputs still exist, so nobody may delete them after the lock is released.
func TestFailedStartWaitsForDeletedTables(t *testing.T) {
	b := testStore(t, 1)
	must(t, b.readers.enter()) // like an iterator that is about to be closed
	leave := sync.OnceFunc(b.readers.leave)
	defer leave()
	b.stopErr = storage.ErrClosed // the cleanup must not close it again
	aborted := make(chan error, 1)
	go func() { aborted <- b.abortStart(os.ErrInvalid) }()
	require.Eventually(t, func() bool {
		b.readers.mu.Lock()
		defer b.readers.mu.Unlock()
		return b.readers.drained != nil
	}, 30*time.Second, time.Millisecond, "violation of durability: a failed start does not wait")
	require.False(t, b.db.IsClosed())
	leave()
	require.ErrorIs(t, <-aborted, os.ErrInvalid)
}
