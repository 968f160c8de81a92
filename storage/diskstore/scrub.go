package diskstore

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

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
	for _, check := range []func() error{s.checkIdentity, s.checkMark, s.checkDatabase} {
		if err := s.retryOnDamage(check); err != nil {
			return err
		}
	}
	s.cursor.stage = scrubTables
	s.cursor.end = scrubEnd{
		tableID: slices.Max(append(s.store.db.TableIDs(), 0)),
		group:   s.store.log.Last(), valueRecord: s.store.values.log.Last(),
	}
	return nil
}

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

func (s *scrubber) checkDatabase() error {
	bytes, err := s.store.db.VerifyFiles()
	s.bytesLeft -= bytes
	return err
}

// checkNextTable verifies the next table, if there is one.
func (s *scrubber) checkNextTable() error {
	ids := s.store.db.TableIDs()
	at, found := slices.BinarySearch(ids, s.cursor.lastTableID)
	if found {
		at++
	}
	if at == len(ids) || ids[at] > s.cursor.end.tableID {
		s.cursor.stage = scrubGroups
		return nil
	}
	s.cursor.lastTableID = ids[at]
	return s.retryOnDamage(func() error {
		bytes, err := s.store.db.VerifyTable(ids[at])
		s.bytesLeft -= bytes
		return err
	})
}

// checkLog verifies the next part of one of the logs. The stage ends after record last.
func (s *scrubber) checkLog(log *segment.Log, last uint64) error {
	next, done, err := log.Scrub(s.cursor.logPosition, int64(s.bytesLeft),
		func(segment.Location, []byte) error { return nil })
	if err != nil {
		return translateLogError(err)
	}
	s.cursor.logPosition = next
	if done || next.NextRecord() > last {
		s.cursor.logPosition = segment.ScrubCursor{}
		s.cursor.stage++
	} else {
		s.bytesLeft = 0
	}
	return nil
}

// checkState compares the newest and the held state with their checksums. It reads each in one call. A state must stay
// pinned while it is read, and if we spread this over hours, the old versions could fill the disk.
func (s *scrubber) checkState() error {
	err := s.compareState(s.pinnedGroup, s.checksum)
	if held, checksum := s.store.retention.HeldWithChecksum(); err == nil && held > 0 {
		err = s.compareState(held, checksum)
	}
	switch {
	case errors.Is(err, storage.ErrGone): // it was released, or another one was adopted; the next step tries again
		s.bytesLeft = 0
		return nil
	case err == nil:
		s.cursor = scrubCursor{stage: scrubDone}
	}
	return err
}

func (s *scrubber) compareState(group, checksum uint64) error {
	total, err := s.store.computeSummary(group)
	if err == nil && total.checksum != checksum {
		return checksumError(group, total.checksum, checksum)
	}
	return err
}
