package diskstore

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
)

// deletedRunEntriesMin is the number of skipped entries from which a scan remembers a deleted run. Tests lower it.
var deletedRunEntriesMin = entriesPerSeek

// scanner visits the keys of a state. It seeks past the deleted runs that it knows, and finds new ones. This file has
// the ascending order, and what it shares with the descending one of reverse_scan.go.
//
// Its iterator must return all versions. Otherwise, Badger skips deleted keys and old versions itself, one by one.
// Since Badger reads two keys ahead, it would even do so within known runs and beyond the end of the range. For the
// same reasons, it must also return the versions that are newer than the state.
type scanner struct {
	scan      storage.Scan
	it        *engine.Iterator
	version   uint64 // the newest version that belongs to the state
	prefix    []byte // common prefix of the state keys
	values    valueReader
	state     storedValueGetter
	knownRuns deletedRunList
	// reopenIterator replaces the iterator, and may be nil. An iterator keeps Badger's memory tables from being freed
	// after their flush, so each slow scan would otherwise hold its own.
	reopenIterator func() error

	result           storage.ScanResult // a seek counts as entriesPerSeek entries
	yieldErr         error              // the first error of Yield
	position         []byte             // all keys before it are done; only in ascending order
	entryCountAtOpen int                // result.EntryCount at the last call of reopenIterator

	runFrom           []byte // no key exists in [runFrom, position); only in ascending order
	deletedRunEntries int    // what a scan can skip if it knows this run: deleted keys, other versions and seeks
	runSeeks          int    // the seeks within this run
	foundRuns         deletedRunList
	foundRunsBytes    int
}

// storedValueGetter reads single keys of the state that is being scanned.
type storedValueGetter interface {
	getStored(storedKey []byte) (stored []byte, found bool, err error)
}

// selectionOf returns the entries that the iterator of a scanner must have, without their prefix.
func selectionOf(scan storage.Scan) engine.Selection {
	return engine.Selection{Version: engine.NewestVersion, AllVersions: true, Reverse: scan.Reverse}
}

// visitRange visits the keys of the scan.
func (s *scanner) visitRange(visit storage.Visitor) error {
	if s.scan.Reverse {
		return s.visitDescending(visit)
	}
	s.position, s.runFrom = slices.Clone(s.scan.From), slices.Clone(s.scan.From)
	defer s.endRun() // also after an error, so that the next scan gets further
	for {
		if i, found := findRun(s.knownRuns, s.position); found {
			s.position = append(s.position[:0], s.knownRuns[i].to...)
		}
		if s.isBeyondRange(s.position) {
			return nil
		}
		if err := s.beginSeek(); err != nil {
			return err
		}
		needsSeek, err := s.visitUntilSeek(visit)
		if err != nil || !needsSeek {
			return err
		}
		s.countSeekInRun()
	}
}

// beginSeek counts a seek, and first replaces the iterator if that is due.
func (s *scanner) beginSeek() error {
	if s.isReopenDue() {
		if err := s.reopenIterator(); err != nil {
			return err
		}
		s.entryCountAtOpen = s.result.EntryCount
	}
	s.countEntries(entriesPerSeek)
	return nil
}

// countSeekInRun adds a seek to the current run. One seek is the price of a known run. More are needed if puts have
// split it, and were deleted again.
func (s *scanner) countSeekInRun() {
	s.runSeeks++
	if s.runSeeks > 1 {
		s.deletedRunEntries += entriesPerSeek
	}
}

// visitUntilSeek visits keys until it is faster to seek or time to reopen, and reports whether that is why it stopped.
func (s *scanner) visitUntilSeek(visit storage.Visitor) (needsSeek bool, err error) {
	versions, start := 0, slices.Concat(s.prefix, s.position)
	var storedKey, storedValue []byte
	load := func() ([]byte, error) { return s.values.value(storedKey, storedValue) }
	seekIf := func(isFaster bool) error {
		needsSeek = isFaster
		if needsSeek {
			return engine.ErrStop
		}
		return nil
	}
	err = s.it.Walk(start, func(e *storage.Write) error {
		key := e.Key[len(s.prefix):]
		entries := costOfEntry(key, e)
		s.countEntries(entries)
		switch {
		case bytes.Compare(key, s.position) < 0: // an old version
			s.deletedRunEntries += entries
			versions++
			return seekIf(versions >= seekVersionsMin)
		case s.isBeyondRange(key):
			return engine.ErrStop
		case s.yieldErr != nil:
			return s.yieldErr
		case s.isOutOfSkips() && bytes.Compare(key, s.scan.From) > 0:
			s.result.Rest = slices.Clone(key)
			return engine.ErrStop
		case s.isReopenDue() && bytes.Compare(e.Key, start) > 0: // seeking start again could loop forever
			s.position = append(s.position[:0], key...)
			return seekIf(true)
		}
		versions = 0
		if isNewer := s.it.Version() > s.version; isNewer || e.Delete {
			s.position = append(s.position[:0], key...)
			if !isNewer { // after a newer version, that of the state may follow
				s.position = append(s.position, 0)
			}
			s.deletedRunEntries += entries
			_, isKnown := findRun(s.knownRuns, s.position) // do not seek earlier, because a run between two puts may be empty
			return seekIf(isKnown)
		}
		s.endRun()
		s.position = append(append(s.position[:0], key...), 0)
		s.runFrom = append(s.runFrom[:0], s.position...)
		s.addSkipsLeft(entries)
		storedKey, storedValue = e.Key, e.Value
		head, size, err := s.values.valuePrefix(storedKey, storedValue, storage.HeadBytes)
		if err != nil {
			return err
		}
		return visit(storage.Entry{Key: key, Head: head, Size: size, Load: load})
	})
	return needsSeek, err
}

// costOfEntry returns as how many short entries one of Badger counts.
func costOfEntry(key []byte, e *storage.Write) int {
	entries := 1 + len(key)/keyBytesPerEntry
	if e.Delete {
		entries += len(e.Value) / fillerBytesPerEntry
	}
	return entries
}

func (s *scanner) isBeyondRange(key []byte) bool {
	return s.scan.To != nil && bytes.Compare(key, s.scan.To) >= 0
}

func (s *scanner) isOutOfSkips() bool { return s.scan.SkipsLeft != nil && *s.scan.SkipsLeft < 0 }

func (s *scanner) isReopenDue() bool {
	return s.reopenIterator != nil && s.result.EntryCount-s.entryCountAtOpen >= entriesPerIterator
}

func (s *scanner) addSkipsLeft(n int) {
	if s.scan.SkipsLeft != nil {
		*s.scan.SkipsLeft += n
	}
}

// countEntries counts entries as read, and yields regularly.
func (s *scanner) countEntries(n int) {
	s.addSkipsLeft(-n)
	s.result.EntryCount += n
	if s.scan.Yield != nil && s.result.EntryCount%entriesPerYield < n {
		s.yieldErr = cmp.Or(s.yieldErr, s.scan.Yield())
	}
}

// endRun ends the run before the position.
func (s *scanner) endRun() { s.rememberRun(s.runFrom, s.position) }

// rememberRun adds the current run to foundRuns, if it is worth a seek. No key may exist in [from, to).
func (s *scanner) rememberRun(from, to []byte) {
	if s.deletedRunEntries >= deletedRunEntriesMin && bytes.Compare(from, to) < 0 {
		run := deletedRun{string(from), string(to), s.deletedRunEntries}
		s.foundRuns = append(s.foundRuns, run)
		s.foundRunsBytes += run.bytes()
		if s.foundRunsBytes > runListBytesMax {
			s.foundRuns = s.foundRuns.trim()
			s.foundRunsBytes = s.foundRuns.bytes()
		}
	}
	s.deletedRunEntries, s.runSeeks = 0, 0
}
