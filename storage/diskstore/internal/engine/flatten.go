package engine

import (
	"fmt"
	"iter"
	"runtime"
	"time"

	"github.com/epaxos/epaxos/storage"
)

// Badger only compacts a level when it is full. So after a bulk delete, an idle database would keep its garbage for
// good. The caller then commits SpanningDeletions, and calls Flatten.

// SpanningDeletions returns the transactions that make the next Flatten rewrite all tables. They delete keys that begin
// with the bytes before and after prefix, which must never exist, and are large enough to make Badger flush its memory
// table. The resulting table spans all others, so Flatten also rewrites those of the last level. This is needed because
// a compaction moves garbage to the last level, instead of dropping it, while an earlier version is readable.
func (db *DB) SpanningDeletions(prefix byte) iter.Seq[[]storage.Write] {
	keysPerTxn := max(1, storage.BatchBytesMax(db.opts.MemTableBytes)/2/spanningKeyBytes)
	return func(yield func([]storage.Write) bool) {
		for i := 0; int64(i-keysPerTxn)*spanningKeyBytes <= db.opts.MemTableBytes; i += keysPerTxn {
			writes := []storage.Write{{Key: []byte{prefix - 1}, Delete: true}}
			for k := range keysPerTxn {
				key := fmt.Appendf(nil, "%c%0*d", prefix+1, spanningKeyBytes, i+k)
				writes = append(writes, storage.Write{Key: key, Delete: true})
			}
			if !yield(writes) {
				return
			}
		}
	}
}

// Flatten merges all levels into one, and reports whether it has completed. It stops all other compactions, and begins
// again with each new table, so it might never end while there are writes. It returns before its next compaction once
// isCancelled returns true, and at once if the database fails. Only one call may run at a time.
func (db *DB) Flatten(isCancelled func() bool) (completed bool) {
	db.awaitFlushes(isCancelled)
	db.log.isFlattenCancelled.Store(&isCancelled)
	defer db.log.isFlattenCancelled.Store(nil)
	result := make(chan bool, 1)
	go func() {
		defer close(result) // a cancellation ends the goroutine
		err := catchPanic("compact", func() error { return db.badger.Flatten(1) })
		if isFailure(err) {
			db.log.Errorf("free the space of deleted keys: %v", err)
		}
		result <- err == nil
	}()
	select {
	case completed = <-result:
	case <-db.log.failed:
	}
	return completed
}

// awaitFlushes waits until all full memory tables have become tables. Flatten only sees those. If the flush of the
// spanning deletions came later, their table would stay, and so would the garbage below it.
func (db *DB) awaitFlushes(isCancelled func() bool) {
	for !isCancelled() && db.log.err() == nil && db.private.hasFullMemTables() {
		time.Sleep(flushPollInterval)
	}
}

// flattenStepFormat is logged by the goroutine of Flatten before each compaction, and by no other.
const flattenStepFormat = "Attempting to compact with %+v\n"

// exitIfFlattenCancelled ends a cancelled run between two compactions. Flatten offers no other way to stop it. Its
// deferred call restarts the usual compactions.
func (l *badgerLogger) exitIfFlattenCancelled(format string) {
	if isCancelled := l.isFlattenCancelled.Load(); format == flattenStepFormat && isCancelled != nil && (*isCancelled)() {
		runtime.Goexit()
	}
}
