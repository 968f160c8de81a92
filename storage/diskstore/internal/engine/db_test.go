package engine

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/verification/ramdisk"

	"github.com/epaxos/epaxos/storage"
)

func TestMain(m *testing.M) {
	ramdisk.Use()
	os.Exit(m.Run())
}

func must(t testing.TB, errs ...error) {
	t.Helper()
	require.NoError(t, errors.Join(errs...))
}

func newDB(t testing.TB) *DB {
	return mustOpen(t, Options{
		Dir: t.TempDir(), IsNew: true, MemTableBytes: MemTableBytesMin, Logger: slog.New(slog.DiscardHandler),
		IsStopping: func() bool { return false }, MayBeCommittedAfter: func(_, _ uint64) bool { return false },
	})
}

func mustOpen(t testing.TB, o Options) *DB {
	db, err := Open(o)
	must(t, err)
	t.Cleanup(func() { _ = db.Close() })
	return db
}

// reopen closes a database, which flushes its memory table, and opens it again.
func reopen(t testing.TB, db *DB) *DB {
	must(t, db.Close())
	o := db.opts
	o.IsNew = false
	return mustOpen(t, o)
}

// commit commits writes in the next version.
func commit(t testing.TB, db *DB, writes ...storage.Write) {
	must(t, db.Commit(db.MaxVersion()+1, writes))
}

// commitNewKeys commits 100 kB with keys that begin with "s", and are above all earlier ones.
func commitNewKeys(t testing.TB, db *DB) {
	writes, version := make([]storage.Write, 10), db.MaxVersion()
	for i := range writes {
		writes[i] = storage.Write{Key: fmt.Appendf(nil, "s%06d%d", version, i), Value: make([]byte, 10_000)}
	}
	commit(t, db, writes...)
}

// fillLevelZero writes until level 0 has at least this many tables.
func fillLevelZero(t *testing.T, db *DB, tables int) {
	for db.badger.Levels()[0].NumTables < tables {
		commitNewKeys(t, db)
	}
}

// addOverlappingLevel moves the content of a database to the last level, and adds a table that overlaps it to level 0.
func addOverlappingLevel(t *testing.T, db *DB) *DB {
	must(t, db.Close())
	o := db.opts
	o.IsNew = false
	raw, err := badger.OpenManaged(badgerOptions(o, nil).WithCompactL0OnClose(true))
	must(t, err)
	must(t, raw.Close())
	db = mustOpen(t, o)
	commit(t, db, storage.Write{Key: []byte("k")})
	return reopen(t, db)
}

// dbWithTwoLevels returns a database with overlapping tables in two levels, and the files of these tables.
func dbWithTwoLevels(t *testing.T) (db *DB, tables []string) {
	db = newDB(t)
	commit(t, db, storage.Write{Key: []byte("k")})
	db = addOverlappingLevel(t, db)
	tables, err := filepath.Glob(filepath.Join(db.opts.Dir, "*.sst"))
	must(t, err)
	require.Len(t, tables, 2)
	return db, tables
}

func never() bool { return false }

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

func TestCommitKeepsNoBuffer(t *testing.T) {
	db, value := newDB(t), make([]byte, 1000)
	buffer := weak.Make(&value[0])
	commit(t, db, storage.Write{Key: []byte("a")}, storage.Write{Key: []byte("b"), Value: value})
	commit(t, db, storage.Write{Key: []byte("a")})
	runtime.GC()
	require.Nil(t, buffer.Value(), "violation of boundedness: an old buffer stays")
}

func TestCompactionsLagFromSevenTables(t *testing.T) {
	db := newDB(t)
	defer blockCompactions(db)()
	for ; db.badger.Levels()[0].NumTables < 7; commitNewKeys(t, db) {
		require.True(t, !db.CompactionsLag() || db.badger.Levels()[0].NumTables >= 7)
	}
	require.True(t, db.CompactionsLag())
}

// blockCompactions keeps all compactions from writing a table until unblock is called.
func blockCompactions(db *DB) (unblock func()) {
	db.spaceMu.Lock()
	return sync.OnceFunc(db.spaceMu.Unlock)
}

// This fails if Badger changes the message on which the cancellation depends.
func TestFlattenCanBeCancelled(t *testing.T) {
	db, _ := dbWithTwoLevels(t)
	require.False(t, db.Flatten(func() bool { return true }))
	require.True(t, db.Flatten(never))
}

func TestCompactionWaitsForSpace(t *testing.T) {
	open := newDB(t)
	synctest.Test(t, func(t *testing.T) {
		db, began := &DB{opts: open.opts, dir: open.dir, log: newBadgerLogger(open.opts.Logger)}, time.Now()
		db.awaitSpaceForTable()
		require.Zero(t, time.Since(began))
		db.opts.FreeReserveBytes, db.opts.IsStopping = 1<<60, func() bool { return time.Since(began) >= time.Minute }
		db.awaitSpaceForTable()
		require.GreaterOrEqual(t, time.Since(began), time.Minute)
	})
}

func TestCompactionWritesNothingToAFullDisk(t *testing.T) {
	db, tables := dbWithTwoLevels(t)
	db.opts.FreeReserveBytes, db.opts.IsStopping = 1<<60, func() bool { return true }
	require.False(t, db.Flatten(never))
	require.ErrorContains(t, db.Err(), "too full")
	after, err := filepath.Glob(filepath.Join(db.opts.Dir, "*.sst"))
	must(t, err)
	require.Equal(t, tables, after, "violation of boundedness: the compaction has written its tables")
}

// A panic of Badger must be reported as damage. A panic of the caller's function must be passed on.
func TestOnlyBadgerPanicsAreRecovered(t *testing.T) {
	err := catchPanic("read", func() error { panic("index out of range") })
	require.ErrorIs(t, err, storage.ErrDamaged)
	require.ErrorContains(t, err, "index out of range")
	db := newDB(t)
	commitNewKeys(t, db)
	it, err := db.NewIterator(Selection{Version: NewestVersion})
	must(t, err)
	defer it.Close()
	require.PanicsWithValue(t, "own", func() { _ = it.Walk(nil, func(*storage.Write) error { panic("own") }) })
}

// Badger reports some failures only to its logger.
func TestLoggedFailuresAreFinal(t *testing.T) {
	for _, report := range []func(*badgerLogger, string, ...any){(*badgerLogger).Errorf, (*badgerLogger).Warningf} {
		db := newDB(t)
		report(db.log, "While running doCompact: %v", os.ErrInvalid)
		_, _, err := db.Get(NewestVersion, []byte("k"))
		require.Error(t, err)
		require.Error(t, db.Commit(1, nil))
		must(t, db.badger.Close())
	}
}

// A warning without an error must not be treated as a failure. Otherwise, a busy store could be stopped without a
// reason.
func TestWarningsAreOnlyLogged(t *testing.T) {
	var out bytes.Buffer
	l := newBadgerLogger(slog.New(slog.NewTextHandler(&out, nil)))
	l.Warningf("cache might be too small: %s\n", "metrics")
	l.Infof("not shown")
	if l.err() != nil {
		t.Errorf("a mere warning failed the store: %v", l.err())
	}
	text := out.String()
	if !strings.Contains(text, "cache might be too small: metrics") || strings.Contains(text, "not shown") {
		t.Errorf("logged %q", text)
	}
}

func TestOutdatedBaseLevelIsNoFailure(t *testing.T) {
	log := newBadgerLogger(slog.New(slog.DiscardHandler))
	log.Warningf("While running doCompact: %v", errors.New("there is a non-empty level 4 above base level 5"))
	must(t, log.err())
}

func TestBadgerVersionIsThatOfTheTests(t *testing.T) {
	mod, err := os.ReadFile("../../../../go.mod")
	require.NoError(t, err)
	require.Contains(t, string(mod), badgerModule+" "+badgerVersion+"\n")
}
