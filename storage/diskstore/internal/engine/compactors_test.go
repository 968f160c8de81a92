package engine

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/verification/poll"
)

// dbWithBlockedFlushes returns a database without compactors, so that nothing makes room in its full level 0.
func dbWithBlockedFlushes(t *testing.T) *DB {
	db := newDB(t)
	db.setCompactors(0)
	fillLevelZero(t, db, levelZeroStallTables)
	logCount := func() int {
		names, err := listMemTableLogs(db.opts.Dir)
		must(t, err)
		return len(names)
	}
	for logCount() < MemTableCount+2 { // one is being flushed, and one is being written
		commitNewKeys(t, db)
	}
	return db
}

func TestOpenAndCloseDoNotWaitForAFullLevelZero(t *testing.T) {
	db := dbWithBlockedFlushes(t)
	poll.Until(t, "the blocked flush", func() (int, bool) {
		manifest, err := readManifest(db.opts, db.log)
		return len(manifest.Tables), err == nil && len(manifest.Tables) > levelZeroStallTables
	})
	crashed := db.opts
	crashed.Dir, crashed.IsNew = t.TempDir(), false
	crashed.MayBeCommittedAfter = func(_, _ uint64) bool { return true } // so that all logs are replayed
	must(t, os.CopyFS(crashed.Dir, os.DirFS(db.opts.Dir)))
	requireReturn(t, "Close waits for a compaction", func() { _ = db.Close() })
	requireReturn(t, "Open waits for a compaction", func() { mustOpen(t, crashed) })
}

// A run that began now would miss the tables of the blocked flushes.
func TestFlattenWaitsForFlushes(t *testing.T) {
	db := dbWithBlockedFlushes(t)
	var callCount int
	var compactionsBefore uint64 // before the run is cancelled
	completed := db.Flatten(func() bool {
		callCount++
		compactionsBefore = db.guard.finishedCount.get()
		return callCount > 3
	})
	require.False(t, completed)
	require.Zero(t, compactionsBefore, "violation of boundedness: the run has begun before a flush")
}
