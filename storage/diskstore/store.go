package diskstore

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	badger "github.com/dgraph-io/badger/v4"
	"golang.org/x/sys/unix"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/internal/retention"
	"github.com/epaxos/epaxos/storage/segment"
)

// newestVersion reads the latest version of every key. We choose the versions (managed mode, see versionOf), so that
// Badger doesn't have to keep track of running transactions.
const newestVersion = math.MaxUint64

// logDirName is the directory with the log of groups.
const logDirName = "log"

// Store is the storage.Store of production. Use Open to create one.
type Store struct {
	opts         Options
	secret       [secretBytes]byte
	log          *segment.Log
	db           *badger.DB
	wal          walSyncer // syncs the commits of db
	badgerLogger *badgerLogger
	lock         *os.File
	mark         *durableMark
	readTxn      *badger.Txn // reads the newest version, so it serves for the life of the store

	compactionGuard *compactionGuard
	stopSupervisor  context.CancelFunc // see startSupervisor

	meta             meta
	attempt          commitAttempt // the attempt with which the next group is committed
	stagedState      stagedState
	staleGenerations staleGenerations
	values           valueLog
	lastGroup        atomic.Uint64

	checksums       checksums // checksums of the newest group
	stateBytes      uint64    // size of the keys and values of the newest state
	stateTableBytes uint64    // its approximate space in Badger's tables
	deletionBytes   uint64    // the same for the deletions of all its keys
	heldBytes       uint64    // size of the keys and values of the held state
	cache           keyCache
	keyBuffer       []byte // reused by Get and Head

	committedVersion atomic.Uint64 // the version of the newest durable transaction
	firstGroup       atomic.Uint64 // copy of meta.firstGroup, for any goroutine
	stopErr          error         // why nothing more is saved or read; only the goroutine that saves touches it
	retention        retention.Tracker
	deletedRuns      runCache
	scannedEntries   uint64
	waitTimer        diskWaitTimer
	lookupWaits      uint64
	readers          readerGate // admits the goroutines that do not save

	freeBytes func() (uint64, error) // tests replace it to simulate a full disk
	buffer    []byte                 // keys and values of one Save
	entries   []badger.Entry         // the entries of one transaction

	usage     usageCache
	flattener flattener
	lastLevel lastLevelCursor

	keyRegistry  []byte // content of Badger's key registry file, which never changes
	scrubRetries int    // how often a scrub repeats a check that finds damage
}

var _ storage.Store = (*Store)(nil)

// Open opens and locks the data directory of the replica specified in the options. Only the end of the log is
// checked. Groups checks the rest. A replica must not vote before it has read all groups.
//
// Open returns ErrEmpty if no replica has been created in the directory, and ErrForeign if it belongs to a different
// one. It may also return ErrFormat, ErrDamaged, ErrRetired, ErrNoSpace, or an error of the operating system. It reads
// every table and every key, so it takes time in proportion to the size of the database.
func Open(o Options) (*Store, error) {
	o, err := o.withDefaults()
	if err != nil {
		return nil, err
	}
	if err := checkNotRetired(o.Dir); err != nil {
		return nil, fmt.Errorf("open %s: %w", o.Dir, err)
	}
	found, _, err := readIdentity(o.Dir)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", o.Dir, err)
	}
	if found != o.Identity {
		return nil, fmt.Errorf("open %s: %w: it belongs to %v, but this is %v", o.Dir, storage.ErrForeign, found, o.Identity)
	}
	lock, err := lockDir(o.Dir)
	if err != nil {
		return nil, err
	}
	s := &Store{
		opts: o, lock: lock, badgerLogger: newBadgerLogger(o.Logger), wal: walSyncer{dir: o.Dir},
		scrubRetries: scrubRetriesDefault, waitTimer: newDiskWaitTimer(),
	}
	s.freeBytes = func() (uint64, error) { return freeBytes(lock) }
	s.usage.measureDisk = func() (uint64, error) {
		return allocatedBytes(o.Dir, filepath.Join(o.Dir, logDirName), filepath.Join(o.Dir, valuesDirName))
	}
	s.compactionGuard = newCompactionGuard(o.Dir, s.badgerLogger)
	s.flattener = flattener{log: s.badgerLogger, memTableBytes: o.MemTableBytes, quietPeriod: quietPeriodDefault}
	s.cache = newKeyCache(o.MemTableBytes * 3 / 2)
	if err := s.start(); err != nil {
		return nil, s.abortStart(fmt.Errorf("open %s: %w", o.Dir, err))
	}
	return s, nil
}

// abortStart releases everything after start has failed with err, and adds its own errors to err.
func (s *Store) abortStart(err error) error {
	// An iterator that is closed in the background deletes tables, which the next start could otherwise use again.
	s.readers.close(err)
	s.readers.wait()
	if s.db != nil {
		err = errors.Join(err, s.closeBadger())
	}
	return errors.Join(err, s.release())
}

func (s *Store) start() error {
	// Read the retirement and the identity again now that the directory is locked. Another process may just have retired
	// the replica, or started it for the first time.
	if err := checkNotRetired(s.opts.Dir); err != nil {
		return err
	}
	_, started, err := readIdentity(s.opts.Dir)
	if err != nil {
		return err
	}
	if s.secret, err = readSecret(s.opts.Dir); err != nil {
		return err
	}
	if err := s.checkAndRepairDir(started); err != nil {
		return err
	}
	if err := s.wal.open(); err != nil {
		return err
	}
	if err := s.openBadger(); err != nil {
		return err
	}
	if !started {
		if err := s.initialize(); err != nil {
			return err
		}
	}
	if err := s.loadMeta(); err != nil {
		return err
	}
	for _, step := range []func() error{
		s.openLog, s.undoLarge, s.loadStaged, s.openValues, s.findStaleGenerations,
	} {
		if err := step(); err != nil {
			return err
		}
	}
	s.retention.Restore(s.lastGroup.Load(), s.meta.heldGroup, s.meta.keptGroup, s.meta.generation)
	if err := s.verifyChecksums(); err != nil {
		return err
	}
	s.findDeletedTables() // needs the sizes that verifyChecksums has computed
	s.updateHeadroom()
	if err := upgradeIdentity(s.opts.Dir, s.opts.Identity); err != nil {
		return err
	}
	s.deletedRuns.reset(s.lastGroup.Load())
	s.discardVersionsBefore(s.retention.Floor()) // before this, compaction discards nothing
	return s.mark.set(s.lastGroup.Load())        // a crash may have come between the group and the mark
}

// openLog opens the log of a replica that has started before, and compares it with the state and the mark. It removes
// the last group if a crash has kept its changes from being committed.
func (s *Store) openLog() (err error) {
	if s.log != nil { // created just now
		return nil
	}
	if s.mark, err = openMark(s.opts.Dir); err != nil {
		return err
	}
	known := s.mark.group
	if s.log, err = segment.Open(s.logOptions(), s.meta.firstGroup, known); err != nil {
		return translateLogError(err)
	}
	tag, last := parseLogTag(s.log.LastTag()), s.log.Last()
	switch {
	case s.meta.appliedGroup < tag.appliedGroup || s.meta.appliedGroup > last ||
		tag.changesState && last == known && s.meta.appliedGroup < last:
		return fmt.Errorf("%w: the state is as of group %d, but the log ends at group %d, and says that group %d has "+
			"changed the state", storage.ErrDamaged, s.meta.appliedGroup, last, tag.appliedGroup)
	case tag.changesState && s.meta.appliedGroup < last: // the process died within Save
		if err := s.log.RemoveLast(); err != nil {
			return fmt.Errorf("storage: remove group %d, whose changes are missing: %w", last, err)
		}
	}
	last = s.log.Last()
	if newest := s.db.MaxVersion(); newest >= lastVersion(last+1) { // an interrupted large change stays below this version
		return fmt.Errorf("%w: the database was changed after group %d, but the log ends at group %d", storage.ErrDamaged,
			newest>>stepBits-1, last)
	}
	s.lastGroup.Store(last)
	return nil
}

func (s *Store) logOptions() segment.Options {
	o := &s.opts
	id := binary.BigEndian.AppendUint32(bytes.Clone(o.Identity.Cluster[:]), o.Identity.Replica)
	return segment.Options{
		Dir: filepath.Join(o.Dir, logDirName), SegmentBytes: o.MemTableBytes / 2,
		Identity: binary.BigEndian.AppendUint64(id, o.Identity.Incarnation), Secret: s.Secret("log headers"),
	}
}

// translateLogError wraps an error of package segment in storage.ErrDamaged or storage.ErrNoSpace, if one applies.
func translateLogError(err error) error {
	switch {
	case errors.Is(err, segment.ErrDamaged):
		return fmt.Errorf("%w: %w", storage.ErrDamaged, err)
	case errors.Is(err, unix.ENOSPC), errors.Is(err, unix.EDQUOT):
		return fmt.Errorf("%w: %w", storage.ErrNoSpace, err)
	}
	return err
}

// openCleanupTimeout is how long Badger may take to return from an open after it has reported a failure.
const openCleanupTimeout = 5 * time.Second

var errOpenStuck = errors.New("it does not stop, and stays locked until this process ends")

// openManaged is badger.OpenManaged, but does not hang. Before Badger returns an error, it waits for its flushes, which
// it retries forever, and for its compactions, which the compactionGuard blocks.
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

func (s *Store) openBadger() error {
	var ctx context.Context
	ctx, s.stopSupervisor = context.WithCancel(context.Background())
	err := catchPanic("open the database", func() error {
		s.compactionGuard.awaitSpace = s.awaitSpaceForTable
		db, err := openManaged(badgerOptions(s.opts, s.compactionGuard), s.badgerLogger)
		if err == nil {
			s.db = db // set only on success: a DB that is returned with an error cannot be closed
			s.compactionGuard.setDB(db)
			err = startSupervisor(ctx, db)
		}
		return err
	})
	if err == nil {
		err = s.badgerLogger.err()
	}
	switch {
	case err == nil:
	case errors.Is(err, storage.ErrDamaged), errors.Is(err, errBadgerVersion):
		return err
	case errors.Is(err, errOpenStuck), isSystemError(err),
		strings.Contains(err.Error(), "manifest has bad magic"): // a failed read; see readManifest
		return fmt.Errorf("storage: open the database: %w; it may be healthy, remove the cause and start again", err)
	default:
		return fmt.Errorf("%w: the database cannot be opened: %w", storage.ErrDamaged, err)
	}
	s.readTxn = s.db.NewTransactionAt(newestVersion, false)
	if s.keyRegistry, err = os.ReadFile(filepath.Join(s.opts.Dir, badger.KeyRegistryFileName)); err != nil {
		return fmt.Errorf("storage: read the key registry: %w", err)
	}
	return nil
}

// initialize makes the first start of a replica durable. The identity must be written last. If the process crashes
// before that, the directory still counts as never started, and the next start repeats all of this.
func (s *Store) initialize() error {
	txn := s.db.NewTransactionAt(newestVersion, true)
	defer txn.Discard()
	err := txn.Set([]byte{prefixMeta}, newMeta(s.opts.Identity).encode())
	if err == nil {
		err = s.commitSynced(txn, lastVersion(0))
	}
	if err != nil {
		return fmt.Errorf("storage: write the meta record: %w", err)
	}
	if s.values.log, err = segment.Create(s.valueOptions()); err == nil {
		s.log, err = segment.Create(s.logOptions())
	}
	if errors.Is(err, os.ErrExist) {
		return fmt.Errorf("%w: %w, but file %s says that the replica never started",
			storage.ErrDamaged, err, identityFileName)
	}
	if err != nil {
		return err
	}
	if s.mark, err = createMark(s.opts.Dir); err != nil {
		return err
	}
	return writeIdentity(s.opts.Dir, s.opts.Identity, true)
}

func (s *Store) loadMeta() error {
	value, found, err := s.readNewest([]byte{prefixMeta})
	if err != nil {
		return err
	}
	if !found {
		return fmt.Errorf("%w: the database has no meta record", storage.ErrDamaged)
	}
	if s.meta, err = parseMeta(value); err != nil {
		return err
	}
	s.firstGroup.Store(s.meta.firstGroup)
	if s.meta.identity != s.opts.Identity {
		return fmt.Errorf("%w: its database belongs to %v, but this is %v",
			storage.ErrForeign, s.meta.identity, s.opts.Identity)
	}
	return nil
}

// LastGroup implements storage.Store.
func (s *Store) LastGroup() uint64 { return s.lastGroup.Load() }

// BatchBytesMax returns the maximum of Batch.Bytes, not counting the group, that can be saved in a single
// transaction.
func (s *Store) BatchBytesMax() int { return storage.BatchBytesMax(s.opts.MemTableBytes) }

// Close implements storage.Store. It waits for readers in other goroutines, whose next step fails. Badger's memory
// tables are flushed and the mark is moved to the last group, so that a lost group is noticed even if the store was
// closed. If the store has failed before, nothing may be written any more. We just release it, and its memory is freed
// when the process ends. Until then, Open may refuse the directory.
func (s *Store) Close() error {
	if errors.Is(s.stopErr, storage.ErrClosed) {
		return nil
	}
	failed := s.stopErr != nil
	s.stopErr = storage.ErrClosed
	s.readers.close(storage.ErrClosed)
	s.readers.wait()
	s.flattener.stop()
	if failed {
		return s.release()
	}
	s.readTxn.Discard()
	err := s.closeBadger()
	if err == nil {
		err = s.mark.set(s.lastGroup.Load())
	}
	return errors.Join(err, s.release())
}

// closeBadger closes the database. It returns as soon as Badger reports a failure, because a failed flush would be
// retried forever.
func (s *Store) closeBadger() error {
	defer s.stopSupervisor() // after a failure, the guard admits no compaction
	s.compactionGuard.setDB(nil)
	closed := make(chan error, 1)
	go func() { closed <- catchPanic("close the database", s.db.Close) }()
	select {
	case err := <-closed:
		return errors.Join(err, s.badgerLogger.err())
	case <-s.badgerLogger.failed:
		return s.badgerLogger.err()
	}
}

// release releases all resources that do not belong to Badger.
func (s *Store) release() error {
	var err error
	if s.mark != nil {
		err = s.mark.close()
	}
	for _, log := range []*segment.Log{s.log, s.values.log} {
		if log != nil {
			err = errors.Join(err, log.Close())
		}
	}
	return errors.Join(err, s.wal.close(), s.lock.Close())
}

func (s *Store) checkRunning() error { return storage.StoppedError(s.stopErr) }

// fail stops the store for good. The result never wraps storage.ErrNoSpace, after which the caller would try again.
func (s *Store) fail(err error) error {
	if errors.Is(err, storage.ErrNoSpace) {
		err = errors.New(err.Error())
	}
	s.stopErr = err
	s.readers.close(err)
	return err
}

// catchPanic calls into Badger, and turns a panic into ErrDamaged, because some kinds of damage cause one.
func catchPanic(action string, call func() error) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: %s: %v", storage.ErrDamaged, action, r)
		}
	}()
	return call()
}

// isSystemError reports whether an error comes from the operating system, and not from a damaged directory. We have
// to compare the text, because Badger doesn't preserve wrapped errors.
func isSystemError(err error) bool {
	text := err.Error()
	for _, code := range []unix.Errno{unix.EACCES, unix.EPERM, unix.EROFS, unix.ENOSPC, unix.EDQUOT, unix.EMFILE,
		unix.ENFILE, unix.ENOMEM, unix.EWOULDBLOCK, unix.EIO} {
		if strings.Contains(text, code.Error()) {
			return true
		}
	}
	return false
}
