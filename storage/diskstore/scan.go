package diskstore

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
)

// runEntriesMin is the number of skipped entries from which a scan remembers a deleted run. Tests lower it.
var runEntriesMin = entriesPerSeek

// scanner visits the keys of a state. It seeks past the deleted runs that it knows, and finds new ones.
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
	knownRuns runList
	// reopen replaces the iterator, and may be nil. An iterator keeps Badger's memory tables from being freed after their
	// flush, so each slow scan would otherwise hold its own.
	reopen func() error

	result           storage.ScanResult // a seek counts as entriesPerSeek entries
	yieldErr         error              // the first error of Yield
	position         []byte             // all keys before it are done
	entryCountAtOpen int                // result.EntryCount at the last call of reopen

	runFrom        []byte // no key exists in [runFrom, position)
	runEntries     int    // the entries that this run would have saved: deleted keys, other versions and seeks
	runSeeks       int    // the seeks since runFrom
	foundRuns      runList
	foundRunsBytes int
}

// visitRange visits the keys of the scan.
func (s *scanner) visitRange(visit storage.Visitor) error {
	s.position, s.runFrom = slices.Clone(s.scan.From), slices.Clone(s.scan.From)
	defer s.endRun() // also after an error, so that the next scan gets further
	for {
		if i, found := find(s.knownRuns, s.position); found {
			s.position = append(s.position[:0], s.knownRuns[i].to...)
		}
		if s.isBeyondRange(s.position) {
			return nil
		}
		if s.isReopenDue() {
			if err := s.reopen(); err != nil {
				return err
			}
			s.entryCountAtOpen = s.result.EntryCount
		}
		s.countEntries(entriesPerSeek)
		needsSeek, err := s.visitUntilSeek(visit)
		if err != nil || !needsSeek {
			return err
		}
		// One seek is the price of a known run. More are needed if puts have split it, and were deleted again.
		s.runSeeks++
		if s.runSeeks > 1 {
			s.runEntries += entriesPerSeek
		}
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
		entries := 1 + len(key)/keyBytesPerEntry
		if e.Delete {
			entries += len(e.Value) / fillerBytesPerEntry
		}
		s.countEntries(entries)
		switch {
		case bytes.Compare(key, s.position) < 0: // an old version
			s.runEntries += entries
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
			s.runEntries += entries
			_, isKnown := find(s.knownRuns, s.position) // do not seek earlier, because a run between two puts may be empty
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

func (s *scanner) isBeyondRange(key []byte) bool {
	return s.scan.To != nil && bytes.Compare(key, s.scan.To) >= 0
}

func (s *scanner) isOutOfSkips() bool { return s.scan.SkipsLeft != nil && *s.scan.SkipsLeft < 0 }

func (s *scanner) isReopenDue() bool {
	return s.reopen != nil && s.result.EntryCount-s.entryCountAtOpen >= entriesPerIterator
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

// endRun adds the run before the position to foundRuns, if it is worth a seek.
func (s *scanner) endRun() {
	if s.runEntries >= runEntriesMin && bytes.Compare(s.runFrom, s.position) < 0 {
		run := deletedRun{string(s.runFrom), string(s.position), s.runEntries}
		s.foundRuns = append(s.foundRuns, run)
		s.foundRunsBytes += run.bytes()
		if s.foundRunsBytes > runListBytesMax {
			s.foundRuns = s.foundRuns.trim()
			s.foundRunsBytes = s.foundRuns.bytes()
		}
	}
	s.runEntries, s.runSeeks = 0, 0
}
