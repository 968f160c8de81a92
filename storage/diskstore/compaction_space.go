package diskstore

import (
	"time"
)

// awaitSpaceForTable holds up a compaction while less than half of the reserve is free, because Badger writes tables
// through a mapping, and a full disk would kill the process. A compaction cannot be cancelled. So if the store is
// closed meanwhile, we let it fail, and the compactionGuard blocks it for good.
func (s *Store) awaitSpaceForTable() {
	const pollInterval = 100 * time.Millisecond
	for waited := false; s.badgerLogger.err() == nil; waited = true {
		switch free, err := freeBytes(s.lock); {
		case err != nil:
			s.badgerLogger.Errorf("begin a table: %v", err)
		case free >= s.opts.FreeReserveBytes/2:
			return
		case s.readers.err() != nil:
			s.badgerLogger.Errorf("the disk is too full to finish a compaction; the next start repeats it")
		case !waited:
			s.opts.Logger.Warn("a compaction waits for disk space: make room")
		default:
			time.Sleep(pollInterval)
		}
	}
}

// CompactionsLag implements storage.Store.
func (s *Store) CompactionsLag() bool { return s.WriteRateMax() > 0 }

// WriteRateMax implements storage.Store.
func (s *Store) WriteRateMax() int {
	if s.stopErr != nil {
		return 0
	}
	return writeRateMax(s.db.Levels()[0].NumTables, s.opts.MemTableBytes)
}

// writeRateMax begins at half a memory table per second, and halves with each further table in level 0, like the
// delayed writes of RocksDB. A single compaction can rewrite a whole level, and level 0 cannot shrink meanwhile.
func writeRateMax(levelZeroTables int, memTableBytes int64) int {
	const firstLimited = 7 // compactions begin at 5, and Badger blocks writes at 15
	if levelZeroTables < firstLimited {
		return 0
	}
	return int(memTableBytes >> (1 + min(levelZeroTables-firstLimited, 8)))
}
