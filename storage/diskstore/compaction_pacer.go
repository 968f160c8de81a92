package diskstore

import (
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	badger "github.com/dgraph-io/badger/v4"
)

// compactionPauseMax limits the wait for processors before a table. Without a limit, a pause of the whole process would
// delay the compaction by as much again.
const compactionPauseMax = 250 * time.Millisecond

const busyPollInterval = 5 * time.Millisecond

// compactionPacer is a logger for Badger that slows down compactions. Badger builds and writes more than ten tables at
// a time, and has no option for this. Go divides the processors evenly between goroutines, so a large compaction would
// leave almost no time for the goroutine that saves. Each sync of a save would also wait for all these tables.
type compactionPacer struct {
	badger.Logger
	yield      func()                    // runtime.Gosched, except in tests
	syncDir    func() error              // syncs Badger's directory; may be nil
	awaitSpace func()                    // returns when the disk has room for a table; may be nil
	busy       func() bool               // see Options.Busy; may be nil
	processors int                       // how many processors may build tables
	db         atomic.Pointer[badger.DB] // nil while Badger opens

	resumedAt chan time.Time // holds the end of the last pause, except during a pause
}

func newCompactionPacer(next badger.Logger) *compactionPacer {
	p := &compactionPacer{
		Logger: next, yield: runtime.Gosched, processors: max(runtime.GOMAXPROCS(0)/2, 1), resumedAt: make(chan time.Time, 1),
	}
	p.resumedAt <- time.Time{}
	return p
}

// Debugf implements badger.Logger. It pauses a goroutine that has built a table, before it writes this one and builds
// the next.
func (p *compactionPacer) Debugf(format string, args ...any) {
	if strings.HasPrefix(format, tableBuiltFormat) {
		buildTime, _ := args[len(args)-1].(time.Duration)
		p.pause(buildTime)
	}
	p.Logger.Debugf(format, args...)
}

// busyPause returns how long a table may wait for a busy caller. It halves with each table that level 0 has in excess,
// so that compactions keep up with any load. It is 0 if Badger is close to blocking writes.
func (p *compactionPacer) busyPause() time.Duration {
	const spareTables = 3
	db := p.db.Load()
	if db == nil {
		return compactionPauseMax
	}
	tables, o := db.Levels()[0].NumTables, db.Opts()
	if tables+spareTables >= o.NumLevelZeroTablesStall {
		return 0
	}
	return compactionPauseMax >> max(tables-o.NumLevelZeroTables-1, 0)
}

// pause waits until the other goroutines have run, and then as long again. It also keeps the ends of pauses so far
// apart that only p.processors tables are built at a time. While the caller of the store is busy, a pause lasts up to
// busyPause. Otherwise, a single builder with an idle processor only waits for the disk.
func (p *compactionPacer) pause(buildTime time.Duration) {
	resumedAt := <-p.resumedAt
	yieldedAt := time.Now()
	p.yield()
	sleep, busyPause := time.Since(yieldedAt), p.busyPause()
	if busyPause > 0 {
		sleep = max(sleep, time.Until(resumedAt.Add(buildTime/time.Duration(p.processors))))
	}
	deadline := time.Now().Add(busyPause)
	time.Sleep(min(sleep, compactionPauseMax))
	for p.busy != nil && p.busy() && time.Now().Before(deadline) {
		time.Sleep(busyPollInterval)
	}
	p.awaitDisk()
	if p.awaitSpace != nil {
		p.awaitSpace()
	}
	p.resumedAt <- time.Now()
}

// awaitDisk keeps the queue of the disk short. Badger does not report when a table is written, so we queue behind it:
// its new file has changed the directory, whose sync therefore needs the disk. A table without a file yet is missed.
// Urgent compactions wait too, because they are the ones that fill the queue. Rule U21 slows down writers meanwhile.
func (p *compactionPacer) awaitDisk() {
	if p.syncDir == nil {
		return
	}
	if err := p.syncDir(); err != nil {
		p.Errorf("pace a compaction: %v", err) // this stops the store; a later sync might not report the error again
	}
}

// awaitSpaceForTable holds up a compaction while less than half of the reserve is free, because Badger writes tables
// through a mapping, and a full disk would kill the process. A compaction cannot be cancelled. So if the store is
// closed meanwhile, we let it fail, and the compactionGuard blocks it for good.
func (s *Store) awaitSpaceForTable() {
	const pollInterval = 100 * time.Millisecond
	for waited := false; s.badgerLogger.err() == nil; waited = true {
		switch free, err := freeBytes(s.lock); {
		case err != nil:
			s.badgerLogger.Errorf("pace a compaction: %v", err)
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
