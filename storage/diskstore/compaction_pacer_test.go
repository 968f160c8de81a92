package diskstore

import (
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/stretchr/testify/require"
)

func TestCompactionsYieldToOtherWork(t *testing.T) {
	pacer, ok := testStore(t, 0).db.Opts().Logger.(*compactionPacer)
	require.True(t, ok, "the store does not pace Badger")
	require.IsType(t, &compactionGuard{}, pacer.Logger)
	synctest.Test(t, func(t *testing.T) {
		for busy, want := range map[time.Duration]time.Duration{
			0: 0, time.Millisecond: 2 * time.Millisecond, time.Hour: time.Hour + compactionPauseMax,
		} {
			p := newCompactionPacer(&badgerLogger{})
			p.yield = func() { time.Sleep(busy) }
			began := time.Now()
			p.Debugf(tableBuiltFormat, 0, uint64(1))
			p.Debugf(compactionDoneFormat, 0, 0)
			require.Equal(t, want, time.Since(began))
		}
	})
}

func TestCompactionsUseFewProcessors(t *testing.T) {
	const tables, buildTime = 20, 10 * time.Millisecond
	for _, c := range []struct{ builders, processors, speedup int }{{1, 1, 1}, {5, 1, 1}, {5, 2, 2}, {2, 8, 2}} {
		synctest.Test(t, func(t *testing.T) {
			p := newCompactionPacer(&badgerLogger{})
			p.processors = c.processors
			began := time.Now()
			var wg sync.WaitGroup
			for range c.builders {
				wg.Go(func() {
					for range tables {
						time.Sleep(buildTime)
						p.Debugf(tableBuiltFormat, 0, uint64(1), uint64(0), buildTime)
					}
				})
			}
			wg.Wait()
			require.InEpsilon(t, c.speedup, float64(c.builders*tables)*float64(buildTime)/float64(time.Since(began)), 0.05)
		})
	}
}

func TestCompactionsKeepTheQueueOfTheDiskShort(t *testing.T) {
	const writeTime = 100 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		idleAt := time.Now() // of a disk that serves requests in order
		p := newCompactionPacer(&badgerLogger{})
		p.syncDir = func() error { time.Sleep(time.Until(idleAt)); return nil }
		for range 10 {
			p.Debugf(tableBuiltFormat, 0, uint64(1))
			idleAt = idleAt.Add(writeTime) // Badger writes the table in another goroutine
			require.Equal(t, writeTime, time.Until(idleAt), "violation of progress: a save waits for several tables")
		}
	})
}

func TestFailedSyncOfThePacerStopsTheStore(t *testing.T) {
	pacer, ok := testStore(t, 0).db.Opts().Logger.(*compactionPacer)
	require.True(t, ok)
	require.NoError(t, pacer.syncDir())

	log := newBadgerLogger(slog.New(slog.DiscardHandler))
	p := newCompactionPacer(log)
	p.syncDir = func() error { return syscall.EIO }
	p.Debugf(tableBuiltFormat, 0, uint64(1))
	require.Error(t, log.err(), "violation of durability: a failed sync is ignored")
}

func TestCompactionsWaitForABusyCaller(t *testing.T) {
	for busyFor, want := range map[time.Duration]time.Duration{
		0: 0, 100 * time.Millisecond: 100 * time.Millisecond, time.Hour: compactionPauseMax,
	} {
		synctest.Test(t, func(t *testing.T) {
			p, began := newCompactionPacer(&badgerLogger{}), time.Now()
			p.busy = func() bool { return time.Since(began) < busyFor }
			p.Debugf(tableBuiltFormat, 0, uint64(1))
			require.Equal(t, want, time.Since(began))
		})
	}
}

// From three tables before Badger blocks writes, builders no longer wait for each other.
func TestUrgentCompactionsUseAllProcessors(t *testing.T) {
	store := testStore(t, 0)
	pacer, ok := store.db.Opts().Logger.(*compactionPacer)
	require.True(t, ok)
	require.Same(t, store.db, pacer.db.Load(), "the pacer does not know the database")

	const buildTime = 10 * time.Millisecond
	options := badger.DefaultOptions(t.TempDir()).WithLogger(nil).WithNumCompactors(0).
		WithNumLevelZeroTables(1).WithNumLevelZeroTablesStall(5)
	for tables, wantPause := range []time.Duration{buildTime, buildTime, 0, 0} {
		db, err := badger.Open(options)
		require.NoError(t, err)
		require.Equal(t, tables, db.Levels()[0].NumTables)
		var pause time.Duration
		synctest.Test(t, func(*testing.T) {
			p := newCompactionPacer(&badgerLogger{})
			p.processors = 1
			p.db.Store(db)
			p.busy = func() bool { return wantPause == 0 } // an urgent compaction ignores this
			began := time.Now()
			for range 2 { // two builders finish at the same time
				p.Debugf(tableBuiltFormat, 0, uint64(1), uint64(0), buildTime)
			}
			pause = time.Since(began)
		})
		require.NoError(t, db.Update(func(txn *badger.Txn) error { return txn.Set([]byte("k"), nil) }))
		require.NoError(t, db.Close()) // it adds a table to level 0
		require.Equal(t, wantPause, pause, "with %d tables in level 0", tables)
	}
}

// A caller that is always busy must not drive level 0 to the size at which Badger blocks writes.
func TestCompactionsWaitLessWhenTheyFallBehind(t *testing.T) {
	options := badger.DefaultOptions(t.TempDir()).WithLogger(nil).WithNumCompactors(0).
		WithNumLevelZeroTables(1).WithNumLevelZeroTablesStall(8)
	const full = compactionPauseMax
	for tables, want := range []time.Duration{full, full, full, full / 2, full / 4, 0} {
		db, err := badger.Open(options)
		require.NoError(t, err)
		p := newCompactionPacer(&badgerLogger{})
		p.db.Store(db)
		got := p.busyPause()
		require.NoError(t, db.Update(func(txn *badger.Txn) error { return txn.Set([]byte("k"), nil) }))
		require.NoError(t, db.Close()) // it adds a table to level 0
		require.Equal(t, want, got, "with %d tables in level 0", tables)
	}
}

// The pacer depends on the arguments of a message of Badger.
func TestBadgerLogsTheBuildTime(t *testing.T) {
	log := &buildTimeLogger{}
	db, err := badger.Open(badger.DefaultOptions(t.TempDir()).WithLogger(log).WithCompactL0OnClose(true))
	require.NoError(t, err)
	require.NoError(t, db.Update(func(txn *badger.Txn) error { return txn.Set([]byte("k"), nil) }))
	require.NoError(t, db.Close())
	require.True(t, log.found.Load())
}

type buildTimeLogger struct{ found atomic.Bool }

func (*buildTimeLogger) Errorf(string, ...any)   {}
func (*buildTimeLogger) Warningf(string, ...any) {}
func (*buildTimeLogger) Infof(string, ...any)    {}

func (l *buildTimeLogger) Debugf(format string, args ...any) {
	if strings.HasPrefix(format, tableBuiltFormat) {
		_, ok := args[len(args)-1].(time.Duration)
		l.found.Store(ok)
	}
}

// Rule U21.
func TestWriteRateHalvesWithEachTableInLevelZero(t *testing.T) {
	s := testStore(t, 0)
	require.Zero(t, s.WriteRateMax())
	options := s.db.Opts()
	require.Zero(t, writeRateMax(options.NumLevelZeroTables+1, 8<<20), "a compaction that has just begun")
	require.Equal(t, 4<<20, writeRateMax(7, 8<<20))
	require.Equal(t, 32<<10, writeRateMax(options.NumLevelZeroTablesStall-1, 8<<20))
	require.Positive(t, writeRateMax(1000, memTableBytesMin))
	require.NoError(t, s.Close())
	require.Zero(t, s.WriteRateMax())
}
