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
	stage scrubStage
	table uint64           // tables up to this one are done
	log   segment.Position // records before it are done
}

type scrubStage byte

const (
	scrubFiles  scrubStage = iota // identity, mark, manifest, and the logs of the memory tables
	scrubTables                   // every block of every table
	scrubGroups                   // the log
	scrubValues                   // the value log
	scrubState                    // the checksum of the state
	scrubDone
)

// Scrub implements Store. The files are read through the cache of the operating system, so damage on the disk itself
// might not be noticed.
func (b *Store) Scrub(from storage.ScrubPosition, budget int) (next storage.ScrubPosition, done bool, err error) {
	if err := b.gate.enter(); err != nil {
		return from, false, err
	}
	defer b.gate.leave()
	pinned, checksum := b.holds.PinWithChecksum() // otherwise compaction could remove what we are reading
	defer b.Unpin(pinned)
	at, _ := from.Cursor.(scrubCursor)
	s := scrub{b: b, at: at, last: pinned, checksum: checksum, budget: max(1, budget)}
	for s.budget > 0 && s.at.stage < scrubDone && err == nil {
		switch s.at.stage {
		case scrubFiles:
			err = s.files()
		case scrubTables:
			err = s.tables()
		case scrubGroups:
			err = s.log(s.b.log)
		case scrubValues:
			err = s.log(s.b.values.log)
		default:
			err = s.state()
		}
		err = cmp.Or(err, b.gate.err())
	}
	if err != nil {
		return from, false, fmt.Errorf("scrub: %w", err)
	}
	return storage.ScrubPosition{Cursor: s.at}, s.at.stage == scrubDone, nil
}

// scrub is one call of Scrub.
type scrub struct {
	b        *Store
	at       scrubCursor
	last     uint64 // the newest group, which is pinned
	checksum uint64 // of its state
	budget   int    // bytes still to be read
}

func (s *scrub) files() error {
	for _, check := range []func() error{s.identity, s.mark, s.registry, s.manifest, s.logs} {
		if err := s.lasting(check); err != nil {
			return err
		}
	}
	s.at.stage = scrubTables
	return nil
}

// scrubPatience is the number of times that a check should be repeated if it has found damage. The pauses are 1 ms, 2
// ms and so on. In total, we have to wait for at least one second, because Badger might be slow on a busy machine.
const scrubPatience = 10

// lasting repeats a check that has found damage, because a file might look damaged while it is being written,
// replaced or deleted.
func (s *scrub) lasting(check func() error) error {
	for attempt := 0; ; attempt++ {
		err := check()
		if !errors.Is(err, storage.ErrDamaged) || attempt == s.b.patience {
			return err
		}
		time.Sleep(time.Millisecond << attempt)
	}
}

func (s *scrub) identity() error {
	id, ran, err := readIdentity(s.b.opts.Dir)
	if errors.Is(err, storage.ErrFormat) { // it was correct at the start
		return fmt.Errorf("%w: the format in file %s has changed", storage.ErrDamaged, identityName)
	}
	if err == nil && (id != s.b.opts.Identity || !bool(ran)) {
		err = fmt.Errorf("%w: file %s is of %v", storage.ErrDamaged, identityName, id)
	}
	return err
}

// mark checks that the mark on disk is not older than the newest group. One of its slots might be written at the same
// time.
func (s *scrub) mark() error {
	file, err := os.Open(filepath.Join(s.b.opts.Dir, markName))
	if errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%w: file %s is missing", storage.ErrDamaged, markName)
	}
	if err != nil {
		return fmt.Errorf("storage: open the mark: %w", err)
	}
	defer file.Close()
	number, _, err := readMark(file)
	if err == nil && number < s.last {
		err = fmt.Errorf("%w: the mark is at group %d, but group %d is saved", storage.ErrDamaged, number, s.last)
	}
	return err
}

func (s *scrub) registry() error {
	now, err := os.ReadFile(filepath.Join(s.b.opts.Dir, badger.KeyRegistryFileName))
	if errors.Is(err, os.ErrNotExist) || err == nil && !bytes.Equal(now, s.b.registry) {
		err = fmt.Errorf("%w: file %s has changed", storage.ErrDamaged, badger.KeyRegistryFileName)
	}
	return err
}

// manifest checks that all tables in use are contained in the manifest on disk. A table is always added to the
// manifest before it is used. To ignore tables that are being added or deleted, we only look at those that are in use
// both before and after the manifest is read.
func (s *scrub) manifest() error {
	before := s.tableIDs()
	m, err := readManifest(s.b.opts, s.b.messages)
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

func (s *scrub) tableIDs() (ids []uint64) {
	for _, t := range s.b.db.Tables() {
		ids = append(ids, t.ID)
	}
	slices.Sort(ids)
	return ids
}

// logs checks the logs of the memory tables. Their content is still in memory, but it will be needed after a restart.
func (s *scrub) logs() error {
	last := s.b.committed.Load()
	if err := verifyLogHeaders(s.b.opts.Dir); err != nil {
		return err
	}
	v, err := verifyLogs(s.b.opts.Dir)
	s.budget -= v.bytes
	switch {
	case err != nil:
	case v.files == 0:
		err = fmt.Errorf("%w: the log of the memory table is missing", storage.ErrDamaged)
	case v.unread != "":
		err = fmt.Errorf("%w: log %s ends at a record that does not fit its checksum", storage.ErrDamaged, v.unread)
	case v.last > 0 && v.last < last:
		err = fmt.Errorf("%w: the newest log has lost its end", storage.ErrDamaged)
	}
	return err
}

// tables verifies the next table, if there is one.
func (s *scrub) tables() error {
	ids := s.tableIDs()
	at, found := slices.BinarySearch(ids, s.at.table)
	if found {
		at++
	}
	if at == len(ids) {
		s.at.stage = scrubGroups
		return nil
	}
	id := ids[at]
	s.at.table = id
	path := table.NewFilename(id, s.b.opts.Dir)
	err := s.lasting(func() error {
		if !slices.Contains(s.tableIDs(), id) {
			return nil // compaction has replaced the table
		}
		data, err := verifyTable(path)
		s.budget -= len(data)
		return err
	})
	if err != nil {
		return fmt.Errorf("table %s: %w", filepath.Base(path), err)
	}
	return nil
}

// log verifies the next part of one of the logs.
func (s *scrub) log(log *segment.Log) error {
	next, done, err := log.Scrub(s.at.log, int64(s.budget), func(segment.Place, []byte) error { return nil })
	if err != nil {
		return logError(err)
	}
	if s.at.log = next; done {
		s.at.log = segment.Position{}
		s.at.stage++
	} else {
		s.budget = 0
	}
	return nil
}

// state compares the state with its checksum. It takes a single step, because the state must stay pinned, and a pin
// that lasts for hours could fill the disk.
func (s *scrub) state() error {
	found, err := s.b.computeChecksum(s.last)
	switch {
	case errors.Is(err, storage.ErrGone): // another state was adopted, which the next step verifies
		s.budget = 0
		return nil
	case err != nil:
		return err
	case found != s.checksum:
		return checksumError(s.last, found, s.checksum)
	}
	s.at = scrubCursor{stage: scrubDone}
	return nil
}
