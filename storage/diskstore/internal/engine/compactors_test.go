package engine

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/verification/poll"
)

// Without compactors, nothing makes room in level 0.
func TestOpenAndCloseDoNotWaitForAFullLevelZero(t *testing.T) {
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
	poll.Until(t, "the blocked flush", func() (int, bool) {
		manifest, err := readManifest(db.opts, db.log)
		return len(manifest.Tables), err == nil && len(manifest.Tables) > levelZeroStallTables
	})
	crashed := db.opts
	crashed.Dir, crashed.IsNew = t.TempDir(), false
	crashed.MayFollow = func(_, _ uint64) bool { return true } // so that all logs are replayed
	must(t, os.CopyFS(crashed.Dir, os.DirFS(db.opts.Dir)))
	requireReturn(t, "Close waits for a compaction", func() { _ = db.Close() })
	requireReturn(t, "Open waits for a compaction", func() { mustOpen(t, crashed) })
}

// A full level 0 blocks the flush here. A run that began now would miss its table.
func TestFlattenWaitsForFlushes(t *testing.T) {
	db := newDB(t)
	db.setCompactors(0)
	fillLevelZero(t, db, levelZeroStallTables)
	for range 25 { // fills two more memory tables
		commitNewKeys(t, db)
	}
	tableCount, callCount := db.LevelZeroTables(), 0
	completed := db.Flatten(func() bool {
		callCount++
		return callCount > 3
	})
	require.False(t, completed)
	require.GreaterOrEqual(t, db.LevelZeroTables(), tableCount, "violation of boundedness: the run has begun before a flush")
}
