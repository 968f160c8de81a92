package diskstore

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	badger "github.com/dgraph-io/badger/v4"
	"golang.org/x/sys/unix"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/internal/retention"
	"github.com/epaxos/epaxos/storage/segment"
)

// newestVersion is used to read the latest version of every key. We choose the versions (managed mode, see
// versionOf), so that Badger doesn't have to keep track of running transactions.
const newestVersion = math.MaxUint64

// logName is the folder with the log of groups.
const logName = "log"

// Store is the Store that is used in production. Use Open to create one.
type Store struct {
	opts     Options
	log      *segment.Log
	db       *badger.DB
	wal      wal // of db
	messages *badgerLog
	lock     *os.File
	mark     *mark
	reader   *badger.Txn // reads the newest version, so it serves for the life of the store

	compactions *compactionGuard

	meta    meta
	attempt attempt // of the next group
	staged  staged
	garbage garbage
	values  values
	last    atomic.Uint64

	checksums checksums // of the newest group
	summaries summaryCache

	committed atomic.Uint64 // the version of the newest durable transaction
	first     atomic.Uint64 // meta.first, for any goroutine
	dead      error         // why nothing more is saved or read; only the goroutine that saves touches it
	holds     retention.Tracker
	gaps      gaps
	gate      gate // for the goroutines that do not save

	free    func() (uint64, error) // a test makes a disk run full
	buffer  []byte                 // keys and values of one Save
	record  []byte                 // likewise, the record of the log
	entries []badger.Entry         // likewise

	usage usageCache

	registry []byte // what Badger's file of that name holds, which never changes
	patience int    // of a scrub
}

var _ storage.Store = (*Store)(nil)

// Open opens and locks the data directory of the replica specified in the options. Only the end of the log is
// checked. Groups checks the rest. A replica must not vote before it has read all groups.
//
// Open returns ErrEmpty if no replica has been created in the directory, and ErrForeign if it belongs to a different
// one. It might also return ErrFormat, ErrDamaged, ErrRetired, ErrNoSpace, or an error of the operating system.
// It reads every table and every key, so it takes time in proportion to the size of the database.
func Open(o Options) (*Store, error) {
	o, err := o.withDefaults()
	if err != nil {
		return nil, err
	}
	if err := refuseCondemned(o.Dir); err != nil {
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
	b := &Store{opts: o, lock: lock, messages: newBadgerLog(o.Logger), wal: wal{dir: o.Dir}, patience: scrubPatience}
	b.free = func() (uint64, error) { return freeBytes(o.Dir) }
	b.compactions = newCompactionGuard(o.Dir, b.messages)
	b.summaries = newSummaryCache(o.MemTableBytes / 64) // about as many keys as a memory table holds
	if err := b.start(); err != nil {
		err = fmt.Errorf("open %s: %w", o.Dir, err)
		if b.db != nil {
			err = errors.Join(err, b.closeBadger())
		}
		return nil, errors.Join(err, b.release())
	}
	return b, nil
}

func (b *Store) start() error {
	// This has to be checked after locking the directory, because it might just have been started for the first time or
	// condemned by another process.
	if err := refuseCondemned(b.opts.Dir); err != nil {
		return err
	}
	_, ran, err := readIdentity(b.opts.Dir)
	if err != nil {
		return err
	}
	if err := b.inspect(ran); err != nil {
		return err
	}
	if err := b.openBadger(); err != nil {
		return err
	}
	if !ran {
		if err := b.initialise(); err != nil {
			return err
		}
	}
	if err := b.loadMeta(); err != nil {
		return err
	}
	for _, step := range []func() error{b.openLog, b.undoLarge, b.loadStaged, b.openValues, b.findGarbage} {
		if err := step(); err != nil {
			return err
		}
	}
	b.holds.Restore(b.last.Load(), b.meta.held, b.meta.generation)
	if err := b.verifyChecksums(); err != nil {
		return err
	}
	if err := upgradeIdentity(b.opts.Dir, b.opts.Identity); err != nil {
		return err
	}
	b.gaps.newest, b.gaps.since = b.last.Load(), b.last.Load()
	b.discard(b.holds.Floor())        // before this, compaction discards nothing
	return b.mark.move(b.last.Load()) // a crash may have come between the group and the mark
}

// openLog opens the log of a replica that has started before, and compares it with the state and the mark.
func (b *Store) openLog() (err error) {
	if b.log != nil { // created just now
		return nil
	}
	if b.mark, err = openMark(b.opts.Dir); err != nil {
		return err
	}
	known := b.mark.number
	if b.log, err = segment.Open(logOptions(b.opts), b.meta.first, known); err != nil {
		return logError(err)
	}
	tag, last := parseLogTag(b.log.Tag()), b.log.Last()
	switch {
	case b.meta.applied < tag.applied || b.meta.applied > last || tag.changes && last == known && b.meta.applied < last:
		return fmt.Errorf("%w: the state is as of group %d, but the log ends at group %d, and says that group %d has "+
			"changed the state", storage.ErrDamaged, b.meta.applied, last, tag.applied)
	case tag.changes && b.meta.applied < last: // the process died within Save
		if err := b.log.RemoveLast(); err != nil {
			return fmt.Errorf("storage: remove group %d, whose changes are missing: %w", last, err)
		}
	}
	last = b.log.Last()
	if newest := b.db.MaxVersion(); newest >= lastVersion(last+1) { // an interrupted large change has smaller ones
		return fmt.Errorf("%w: the database was changed after group %d, but the log ends at group %d", storage.ErrDamaged,
			newest>>stepBits-1, last)
	}
	b.last.Store(last)
	return nil
}

func logOptions(o Options) segment.Options {
	id := binary.BigEndian.AppendUint32(bytes.Clone(o.Identity.Cluster[:]), o.Identity.Replica)
	return segment.Options{
		Dir: filepath.Join(o.Dir, logName), SegmentBytes: o.MemTableBytes / 2,
		Identity: binary.BigEndian.AppendUint64(id, o.Identity.Incarnation),
	}
}

// logError translates an error of the log or the value log.
func logError(err error) error {
	switch {
	case errors.Is(err, segment.ErrDamaged):
		return fmt.Errorf("%w: %w", storage.ErrDamaged, err)
	case errors.Is(err, unix.ENOSPC), errors.Is(err, unix.EDQUOT):
		return fmt.Errorf("%w: %w", storage.ErrNoSpace, err)
	}
	return err
}

func (b *Store) openBadger() error {
	err := guard("open the database", func() error {
		db, err := badger.OpenManaged(badgerOptions(b.opts, b.compactions))
		if err == nil {
			b.db = db // what comes with an error cannot even be closed
			b.compactions.setDB(db)
		}
		return err
	})
	if err == nil {
		err = b.messages.err()
	}
	switch {
	case err == nil:
	case errors.Is(err, storage.ErrDamaged):
		return err
	case isSystemError(err), strings.Contains(err.Error(), "manifest has bad magic"): // a failed read; see readManifest
		return fmt.Errorf("storage: open the database: %w; it may be healthy, remove the cause and start again", err)
	default:
		return fmt.Errorf("%w: the database cannot be opened: %w", storage.ErrDamaged, err)
	}
	b.reader = b.db.NewTransactionAt(newestVersion, false)
	if b.registry, err = os.ReadFile(filepath.Join(b.opts.Dir, badger.KeyRegistryFileName)); err != nil {
		return fmt.Errorf("storage: read the key registry: %w", err)
	}
	return nil
}

// initialise makes the first start of a replica durable. The identity has to be written last. If the process crashes
// before that, the directory still counts as never started, and the next start will repeat all of this.
func (b *Store) initialise() error {
	txn := b.db.NewTransactionAt(newestVersion, true)
	defer txn.Discard()
	err := txn.Set([]byte{prefixMeta}, newMeta(b.opts.Identity).encode())
	if err == nil {
		err = b.commitSynced(txn, lastVersion(0))
	}
	if err != nil {
		return fmt.Errorf("storage: write the meta record: %w", err)
	}
	if b.values.log, err = segment.Create(valueOptions(b.opts)); err == nil {
		b.log, err = segment.Create(logOptions(b.opts))
	}
	if errors.Is(err, os.ErrExist) {
		return fmt.Errorf("%w: %w, but file %s says that the replica never started", storage.ErrDamaged, err, identityName)
	}
	if err != nil {
		return err
	}
	if b.mark, err = createMark(b.opts.Dir); err != nil {
		return err
	}
	return writeIdentity(b.opts.Dir, b.opts.Identity, true)
}

func (b *Store) loadMeta() error {
	value, found, err := b.read([]byte{prefixMeta})
	if err != nil {
		return err
	}
	if !found {
		return fmt.Errorf("%w: the database has no meta record", storage.ErrDamaged)
	}
	if b.meta, err = parseMeta(value); err != nil {
		return err
	}
	b.first.Store(b.meta.first)
	if b.meta.identity != b.opts.Identity {
		return fmt.Errorf("%w: its database belongs to %v, but this is %v", storage.ErrForeign, b.meta.identity, b.opts.Identity)
	}
	return nil
}

// LastGroup implements Store.
func (b *Store) LastGroup() uint64 { return b.last.Load() }

// BatchBytesMax returns the maximum of Batch.Bytes, not counting the group, that can be saved in a single
// transaction.
func (b *Store) BatchBytesMax() int { return storage.BatchBytesMax(b.opts.MemTableBytes) }

// Close implements Store. It waits for readers in other goroutines, whose next step will fail. Badger's memory tables
// are flushed and the mark is moved to the last group, to ensure that a lost group will be noticed even if the store
// was closed. If the store has failed before, nothing may be written any more. We just release it, and its memory is
// freed when the process ends. Until then, Open may refuse the directory.
func (b *Store) Close() error {
	if errors.Is(b.dead, storage.ErrClosed) {
		return nil
	}
	failed := b.dead != nil
	b.dead = storage.ErrClosed
	b.gate.close(storage.ErrClosed)
	b.gate.wait()
	if failed {
		return b.release()
	}
	b.reader.Discard()
	err := b.closeBadger()
	if err == nil {
		err = b.mark.move(b.last.Load())
	}
	return errors.Join(err, b.release())
}

// closeBadger returns as soon as Badger reports a failure, because a failed flush would be retried forever.
func (b *Store) closeBadger() error {
	b.compactions.setDB(nil)
	closed := make(chan error, 1)
	go func() { closed <- guard("close the database", b.db.Close) }()
	select {
	case err := <-closed:
		return errors.Join(err, b.messages.err())
	case <-b.messages.failed:
		return b.messages.err()
	}
}

// release releases all resources that do not belong to Badger.
func (b *Store) release() error {
	var err error
	if b.mark != nil {
		err = b.mark.close()
	}
	for _, log := range []*segment.Log{b.log, b.values.log} {
		if log != nil {
			err = errors.Join(err, log.Close())
		}
	}
	return errors.Join(err, b.wal.close(), b.lock.Close())
}

func (b *Store) alive() error { return storage.StoppedError(b.dead) }

// fail ensures that the store can no longer be used.
func (b *Store) fail(err error) error {
	b.dead = err
	b.gate.close(err)
	return err
}

// guard is used for calls into Badger, because some kinds of damage cause a panic there.
func guard(act string, call func() error) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: %s: %v", storage.ErrDamaged, act, r)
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
