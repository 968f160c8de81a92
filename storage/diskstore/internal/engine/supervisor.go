package engine

import (
	"context"
	"time"

	"github.com/dgraph-io/badger/v4/table"
)

// The supervisor is a goroutine that regularly does three things for which Badger has no option:
//
//   - Badger must not merge tables within level 0, which can bring deleted keys back. A merge needs four tables that
//     are older than ten seconds, so we let none get that old.
//   - Badger must not keep eight unused buffers for tables, each of which grows to the size for a flush.
//   - A flush that waits for room in level 0 must notice that Badger is closing, although no compaction wakes it.

// startSupervisor starts the supervisor. The tables of the previous run are postdated before it returns.
func (db *DB) startSupervisor() (stop func()) {
	ctx, stop := context.WithCancel(context.Background())
	db.private.changeLevel(0, postdate)
	go func() {
		for ticks := time.Tick(supervisorInterval); ; {
			select {
			case <-ticks:
			case <-ctx.Done():
				return
			}
			db.private.changeLevel(0, postdate)
			db.private.releaseIdleBuffers(idleBuffersMax)
			db.private.wakeStalledFlush()
		}
	}()
	return stop
}

// postdate moves the creation time of tables into the far future, so that Badger never finds them old enough to merge
// them with each other.
func postdate(tables []*table.Table) {
	for _, t := range tables {
		t.CreatedAt = time.Date(9999, time.January, 1, 0, 0, 0, 0, time.UTC)
	}
}
