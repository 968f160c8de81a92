package diskstore

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/table"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/segment"
)

// scrubCursor is the position of a scrub. The zero value is the beginning.
type scrubCursor struct {
	stage       scrubStage
	lastTableID uint64              // tables up to this one are done
	logPosition segment.ScrubCursor // records before it are done
	end         scrubEnd
}

// scrubEnd holds the newest table and records at the beginning of a scrub. Later ones are left to the next scrub.
// Otherwise, it would follow any faster writer forever, and never compare the state with its checksum.
type scrubEnd struct{ tableID, group, valueRecord uint64 }

type scrubStage byte

const (
	scrubFiles  scrubStage = iota // identity, mark, manifest, and the logs of the memory tables
	scrubTables                   // every block of every table
	scrubGroups                   // the log
	scrubValues                   // the value log
	scrubState                    // the checksum of the state
	scrubDone
)

// Scrub implements storage.Store. The files are read through the cache of the operating system, so damage on the disk
// itself may not be noticed.
func (s *Store) Scrub(from storage.ScrubPosition, budget int) (next storage.ScrubPosition, done bool, err error) {
	if err := s.readers.enter(); err != nil {
		return from, false, err
	}
	defer s.readers.leave()
	pinned, checksum := s.retention.PinWithChecksum() // otherwise compaction could remove what we are reading
	defer s.Unpin(pinned)
	at, _ := from.Cursor.(scrubCursor)
	scrub := scrubber{store: s, cursor: at, pinnedGroup: pinned, checksum: checksum, bytesLeft: max(1, budget)}
	for scrub.bytesLeft > 0 && scrub.cursor.stage < scrubDone && err == nil {
		switch scrub.cursor.stage {
		case scrubFiles:
			err = scrub.checkFiles()
		case scrubTables:
			err = scrub.checkNextTable()
		case scrubGroups:
			err = scrub.checkLog(s.log, scrub.cursor.end.group)
		case scrubValues:
			err = scrub.checkLog(s.values.log, scrub.cursor.end.valueRecord)
		default:
			err = scrub.checkState()
		}
		err = cmp.Or(err, s.readers.err())
	}
	if err != nil {
		return from, false, fmt.Errorf("scrub: %w", err)
	}
	return storage.ScrubPosition{Cursor: scrub.cursor}, scrub.cursor.stage == scrubDone, nil
}

// scrubber is one call of Scrub.
type scrubber struct {
	store       *Store
	cursor      scrubCursor
	pinnedGroup uint64 // the newest group, which is pinned
	checksum    uint64 // checksum of the state at that group
	bytesLeft   int    // bytes still to be read
}

func (s *scrubber) checkFiles() error {
	for _, check := range []func() error{
		s.checkIdentity, s.checkMark, s.checkKeyRegistry, s.checkManifest, s.checkMemTableLogs,
	} {
		if err := s.retryOnDamage(check); err != nil {
			return err
		}
	}
	s.cursor.stage = scrubTables
	s.cursor.end = scrubEnd{
		tableID: slices.Max(append(s.tableIDs(), 0)), group: s.store.log.Last(), valueRecord: s.store.values.log.Last(),
	}
	return nil
}

// scrubRetriesDefault is how often a check is repeated if it finds damage. The pauses are 1 ms, 2 ms and so on. They
// add up to a second, because Badger may be slow on a busy machine.
const scrubRetriesDefault = 10

// retryOnDamage repeats a check that has found damage, because a file may look damaged while it is being written,
// replaced or deleted.
func (s *scrubber) retryOnDamage(check func() error) error {
	for attempt := 0; ; attempt++ {
		err := check()
		if !errors.Is(err, storage.ErrDamaged) || attempt == s.store.scrubRetries {
			return err
		}
		time.Sleep(time.Millisecond << attempt)
	}
}

func (s *scrubber) checkIdentity() error {
	id, started, err := readIdentity(s.store.opts.Dir)
	if errors.Is(err, storage.ErrFormat) { // Open has accepted the format, so the file has changed since
		return fmt.Errorf("%w: the format in file %s has changed", storage.ErrDamaged, identityFileName)
	}
	if err == nil && (id != s.store.opts.Identity || !bool(started)) {
		err = fmt.Errorf("%w: file %s is of %v", storage.ErrDamaged, identityFileName, id)
	}
	if err == nil {
		_, err = readSecret(s.store.opts.Dir)
	}
	return err
}

// checkMark checks that the mark on disk is not older than the newest group. One of its slots may be written at the
// same time.
func (s *scrubber) checkMark() error {
	file, err := os.Open(filepath.Join(s.store.opts.Dir, markFileName))
	if errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%w: file %s is missing", storage.ErrDamaged, markFileName)
	}
	if err != nil {
		return fmt.Errorf("storage: open the mark: %w", err)
	}
	defer file.Close()
	number, _, err := readMark(file)
	if err == nil && number < s.pinnedGroup {
		err = fmt.Errorf("%w: the mark is at group %d, but group %d is saved", storage.ErrDamaged, number, s.pinnedGroup)
	}
	return err
}

func (s *scrubber) checkKeyRegistry() error {
	now, err := os.ReadFile(filepath.Join(s.store.opts.Dir, badger.KeyRegistryFileName))
	if errors.Is(err, os.ErrNotExist) || err == nil && !bytes.Equal(now, s.store.keyRegistry) {
		err = fmt.Errorf("%w: file %s has changed", storage.ErrDamaged, badger.KeyRegistryFileName)
	}
	return err
}

// checkManifest checks that all tables in use are contained in the manifest on disk. A table is always added to the
// manifest before it is used. To ignore tables that are being added or deleted, we only look at those that are in use
// both before and after the manifest is read.
func (s *scrubber) checkManifest() error {
	before := s.tableIDs()
	m, err := readManifest(s.store.opts, s.store.badgerLogger)
	if err != nil {
		return err
	}
	after := s.tableIDs()
	for _, id := range before {
		if _, named := m.Tables[id]; !named && slices.Contains(after, id) {
			return fmt.Errorf("%w: the manifest has lost table %d", storage.ErrDamaged, id)
		}
	}
	return nil
}

func (s *scrubber) tableIDs() (ids []uint64) {
	for _, t := range s.store.db.Tables() {
		ids = append(ids, t.ID)
	}
	slices.Sort(ids)
	return ids
}

// checkMemTableLogs checks the logs of the memory tables. Their content is still in memory, but it is needed after a
// restart.
func (s *scrubber) checkMemTableLogs() error {
	last := s.store.committedVersion.Load()
	if err := verifyBadgerLogHeaders(s.store.opts.Dir); err != nil {
		return err
	}
	v, err := verifyMemTableLogs(s.store.opts.Dir)
	s.bytesLeft -= v.bytes
	switch {
	case err != nil:
	case v.fileCount == 0:
		err = fmt.Errorf("%w: the log of the memory table is missing", storage.ErrDamaged)
	case v.tornLog != "":
		err = fmt.Errorf("%w: log %s ends at a record that does not fit its checksum", storage.ErrDamaged, v.tornLog)
	case v.lastVersion > 0 && v.lastVersion < last:
		err = fmt.Errorf("%w: the newest log has lost its end", storage.ErrDamaged)
	}
	return err
}

// checkNextTable verifies the next table, if there is one.
func (s *scrubber) checkNextTable() error {
	ids := s.tableIDs()
	at, found := slices.BinarySearch(ids, s.cursor.lastTableID)
	if found {
		at++
	}
	if at == len(ids) || ids[at] > s.cursor.end.tableID {
		s.cursor.stage = scrubGroups
		return nil
	}
	id := ids[at]
	s.cursor.lastTableID = id
	path := table.NewFilename(id, s.store.opts.Dir)
	err := s.retryOnDamage(func() error {
		if !slices.Contains(s.tableIDs(), id) {
			return nil // compaction has replaced the table
		}
		data, err := verifyTable(path)
		s.bytesLeft -= len(data)
		return err
	})
	if err != nil {
		return fmt.Errorf("table %s: %w", filepath.Base(path), err)
	}
	return nil
}

// checkLog verifies the next part of one of the logs. The stage ends after record last.
func (s *scrubber) checkLog(log *segment.Log, last uint64) error {
	next, done, err := log.Scrub(s.cursor.logPosition, int64(s.bytesLeft),
		func(segment.Location, []byte) error { return nil })
	if err != nil {
		return translateLogError(err)
	}
	if s.cursor.logPosition = next; done || next.Number() > last {
		s.cursor.logPosition = segment.ScrubCursor{}
		s.cursor.stage++
	} else {
		s.bytesLeft = 0
	}
	return nil
}

// checkState compares the state with its checksum. It reads the whole state in one call. The state must stay pinned
// while it is read, and if we spread this over hours, the old versions could fill the disk.
func (s *scrubber) checkState() error {
	total, err := s.store.computeSummary(s.pinnedGroup)
	found := total.checksum
	switch {
	case errors.Is(err, storage.ErrGone): // another state was adopted, which the next step verifies
		s.bytesLeft = 0
		return nil
	case err != nil:
		return err
	case found != s.checksum:
		return checksumError(s.pinnedGroup, found, s.checksum)
	}
	s.cursor = scrubCursor{stage: scrubDone}
	return nil
}
