package engine

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	badger "github.com/dgraph-io/badger/v4"

	"github.com/epaxos/epaxos/storage"
)

// Open checks, repairs and opens a database. It reads the logs, but only the end of each table. The other blocks are
// verified whenever they are read. It returns storage.ErrDamaged if data has been lost or changed, and
// storage.ErrNoSpace if the reserve is not free.
func Open(o Options) (_ *DB, err error) {
	db := &DB{opts: o, log: newBadgerLogger(o.Logger)}
	if db.dir, err = os.Open(o.Dir); err != nil {
		return nil, fmt.Errorf("storage: open the directory of the database: %w", err)
	}
	db.wal.dir = db.dir
	db.tables = &tableCatalog{dir: o.Dir, indexBytesMax: o.indexBytesMax(), log: o.Logger, fail: db.Fail}
	db.guard = newCompactionGuard(o.Dir, db.log, db.awaitSpaceForTable)
	if err = db.checkAndRepair(); err == nil {
		err = db.openBadger()
	}
	switch {
	case err == nil:
		return db, nil
	case db.badger != nil:
		return nil, errors.Join(err, db.Close())
	default:
		return nil, errors.Join(err, db.ReleaseAfterFailure())
	}
}

func (db *DB) openBadger() error {
	options := badgerOptions(db.opts, db.guard)
	// Badger only returns when all logs wait for their flush. If level 0 is full, no flush ends before a compaction.
	options.NumMemtables = max(options.NumMemtables, db.logCountAtOpen-1)
	opened, err := openManaged(options, db.log)
	if err == nil {
		err = db.installWorkarounds(opened)
	}
	switch err = cmp.Or(err, db.log.err()); {
	case err == nil:
	case errors.Is(err, storage.ErrDamaged), errors.Is(err, errBadgerVersion):
		return err
	case errors.Is(err, errOpenStuck), isSystemError(err),
		strings.Contains(err.Error(), "manifest has bad magic"): // only a failed read: readManifest has checked the header
		return fmt.Errorf("storage: open the database: %w; it may be healthy, remove the cause and start again", err)
	default:
		return fmt.Errorf("%w: the database cannot be opened: %w", storage.ErrDamaged, err)
	}
	if db.keyRegistry, err = os.ReadFile(filepath.Join(db.opts.Dir, badger.KeyRegistryFileName)); err != nil {
		return fmt.Errorf("storage: read the key registry: %w", err)
	}
	return nil
}

// installWorkarounds puts the workarounds in place, and then starts the compactions.
func (db *DB) installWorkarounds(opened *badger.DB) (err error) {
	if db.private, err = findPrivateFields(opened); err != nil {
		return errors.Join(err, opened.Close())
	}
	db.tables.attachTo(db.private)
	installBlockReader(db.private, db.tables, db.Fail)
	db.chooseBlockBytes(nil)
	db.badger = opened
	db.guard.setDB(opened)
	db.stopSupervisor = db.startSupervisor()
	db.setCompactors(compactorCount)
	return nil
}

var errOpenStuck = errors.New("it does not stop, and stays locked until this process ends")

// openManaged is badger.OpenManaged, but does not hang. Before Badger returns an error, it waits for its flushes, which
// it retries forever.
func openManaged(o badger.Options, log *badgerLogger) (*badger.DB, error) {
	var db *badger.DB
	opened := make(chan error, 1)
	go func() {
		opened <- catchPanic("open the database", func() (err error) {
			db, err = badger.OpenManaged(o)
			return err
		})
	}()
	select {
	case err := <-opened:
		return db, err
	case <-log.failed:
	}
	select {
	case err := <-opened:
		return db, err
	case <-time.After(openCleanupTimeout):
		return nil, fmt.Errorf("%w; %w", log.err(), errOpenStuck)
	}
}

// Close flushes the memory tables and closes the database. All iterators must be closed, and Flatten must have
// returned. After a failure, Close does no more than ReleaseAfterFailure, and returns the failure.
func (db *DB) Close() (err error) {
	db.closingIterators.Wait()
	defer db.stopSupervisor() // after a failure, the guard admits no compaction
	if db.Err() == nil {
		db.setCompactors(0)
	}
	if db.Err() == nil {
		err = db.closeBadger()
	}
	return errors.Join(err, db.Err(), db.ReleaseAfterFailure())
}

// closeBadger returns as soon as Badger reports a failure, because Badger would retry a failed flush forever.
func (db *DB) closeBadger() error {
	closed := make(chan error, 1)
	go func() { closed <- catchPanic("close the database", db.badger.Close) }()
	select {
	case err := <-closed:
		return err
	case <-db.Failed():
		return nil
	}
}

// ReleaseAfterFailure replaces Close after a failure, when nothing may be written any more. Badger keeps its memory and
// its lock until the process ends.
func (db *DB) ReleaseAfterFailure() error {
	db.closingIterators.Wait() // they delete tables, which the next start could otherwise use again
	return errors.Join(db.wal.close(), db.dir.Close())
}
