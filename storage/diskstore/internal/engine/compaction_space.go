package engine

import (
	"time"

	"github.com/epaxos/epaxos/storage/diskstore/internal/files"
)

// awaitSpaceForTable holds up a compaction while less than half of the reserve is free, because Badger writes tables
// through a mapping, and a full disk would kill the process. A compaction cannot be cancelled. So if the caller stops
// meanwhile, we let it fail, and the compactionGuard blocks it for good.
func (db *DB) awaitSpaceForTable() {
	db.spaceMu.Lock() // Badger builds several tables at a time, and one warning is enough
	defer db.spaceMu.Unlock()
	for waited := false; db.log.err() == nil; waited = true {
		switch free, err := files.FreeBytes(db.dir); {
		case err != nil:
			db.log.Errorf("begin a table: %v", err)
		case free >= db.opts.FreeReserveBytes/2:
			return
		case db.opts.IsStopping():
			db.log.Errorf("the disk is too full to finish a compaction; the next start repeats it")
		case !waited:
			db.opts.Logger.Warn("a compaction waits for disk space: make room")
		default:
			time.Sleep(spacePollInterval)
		}
	}
}
