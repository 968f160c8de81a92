package diskstore

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
	"github.com/epaxos/epaxos/storage/diskstore/internal/files"
	"github.com/epaxos/epaxos/storage/segment"
)

// Open opens and locks the data directory of the replica specified in the options. Only the end of the log is
// checked. Groups checks the rest. A replica must not vote before it has read all groups.
//
// Open returns ErrEmpty if no replica has been created in the directory, and ErrForeign if it belongs to a different
// one. It may also return ErrFormat, ErrDamaged, ErrRetired, ErrNoSpace, or an error of the operating system. Usually,
// it reads only the ends of the tables (summaries.go), so damage in them may only be found by a later read, or by
// Scrub.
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
	s := &Store{opts: o, lock: lock, scrubRetries: scrubRetriesDefault}
	s.freeBytes = func() (uint64, error) { return files.FreeBytes(lock) }
	s.usage.measureDisk = func() (uint64, error) {
		return allocatedBytes(o.Dir, filepath.Join(o.Dir, logDirName), filepath.Join(o.Dir, valuesDirName))
	}
	s.flattener = flattener{memTableBytes: o.MemTableBytes, quietPeriod: quietPeriodDefault}
	s.cache = newKeyCache(o.MemTableBytes * 3 / 2)
	if err := s.start(); err != nil {
		s.readers.close(err)
		if err = fmt.Errorf("open %s: %w", o.Dir, err); s.db != nil {
			err = errors.Join(err, s.db.Close())
		}
		return nil, errors.Join(err, s.release())
	}
	return s, nil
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
	if s.db, err = engine.Open(s.engineOptions(started)); err != nil {
		return err
	}
	s.opts.MemTableBytes = s.db.MemTableBytes()
	s.openJournal()
	if !started {
		if err := s.initialize(); err != nil {
			return err
		}
	}
	for _, step := range []func() error{
		s.loadMeta, s.openLog, s.undoInterruptedChange, s.loadStaged, s.openValues, s.findGenerationsToDelete,
		s.measureFreeBytes,
		s.detectCopy,
	} {
		if err := step(); err != nil {
			return err
		}
	}
	s.retention.Restore(s.lastGroup.Load(), s.meta.heldGroup, s.meta.keptGroup, s.meta.generation)
	if err := s.loadSummaries(); err != nil {
		return err
	}
	s.noteTableGarbage() // needs the sizes of the summaries
	s.publishNewestState()
	if err := upgradeIdentity(s.opts.Dir, s.opts.Identity); err != nil {
		return err
	}
	s.deletedRuns.reset(s.lastGroup.Load())
	s.discardVersionsBefore(s.retention.Floor()) // before this, compaction discards nothing
	return s.mark.set(s.lastGroup.Load())        // a crash may have come between the group and the mark
}

// initialize makes the first start of a replica durable. The identity must be written last. If the process crashes
// before that, the directory still counts as never started, and the next start repeats all of this.
func (s *Store) initialize() error {
	err := s.db.Commit(lastVersion(0), []storage.Write{newMeta(s.opts.Identity).entry()})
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
	value, found, err := s.db.Get(engine.NewestVersion, []byte{prefixMeta})
	if err != nil {
		return err
	}
	if !found {
		return fmt.Errorf("%w: the database has no meta record", storage.ErrDamaged)
	}
	if s.meta, err = parseMeta(value); err != nil {
		return err
	}
	if s.meta.identity != s.opts.Identity {
		return fmt.Errorf("%w: its database belongs to %v, but this is %v",
			storage.ErrForeign, s.meta.identity, s.opts.Identity)
	}
	return nil
}
