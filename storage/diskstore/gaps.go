package diskstore

import (
	"bytes"
	"cmp"
	"slices"
	"sort"
	"sync"
	"sync/atomic"

	badger "github.com/dgraph-io/badger/v4"

	"github.com/epaxos/epaxos/storage"
)

// gapCache remembers ranges of the state that don't contain any key. Badger keeps deleted keys until they are
// compacted, and a scan has to skip them one by one. If a queue once had a hundred thousand items, each scan of it
// would take a tenth of a second without this cache.
type gapCache struct {
	published atomic.Pointer[gapHistory] // so that a scan does not wait for mu

	mu              sync.Mutex
	known           *gapSet     // gaps in the newest group
	lastWriteGroup  uint64      // the state is the same since this group, which may still be being saved
	recentPuts      []recentPut // the latest puts, which correct gaps that were found in an earlier group
	recentPutsBytes int         // size of recentPuts
	putsSinceGroup  uint64      // recentPuts contains all keys that were put after this group
}

// gapHistory holds the gaps of the last states in which they have changed, newest first. It is immutable.
type gapHistory [8]struct {
	firstGroup uint64 // gaps is valid from this group until the firstGroup of the next newer element
	gaps       *gapSet
}

type recentPut struct {
	group uint64
	key   string
}

const (
	// recentPutsBytesMax limits the memory for recentPuts, each of which takes recentPutBytes and its key.
	recentPutsBytesMax = 1 << 20
	recentPutBytes     = 32
	// These limit the gaps that one scan of a snapshot adds, and the later puts in them. Saves wait meanwhile.
	sharedGapsMax = 128
	lateSplitsMax = 512
)

// entriesPerSeek is about how many entries a scan can read in the time of one seek.
const entriesPerSeek = 32

// keyBytesPerEntry is the length of a key that takes as long to read as one more entry.
const keyBytesPerEntry = 128

// entriesPerYield is the number of entries between two calls of scanner.yield, about 100 µs.
const entriesPerYield = 256

// entriesPerIterator is the number of entries between two calls of scanner.reopen, about 6 ms.
const entriesPerIterator = 64 * entriesPerYield

// gapSkippedMin is the value of scanner.skippedCount from which a scan remembers a gap.
var gapSkippedMin = entriesPerSeek

// seekVersionsMin is the number of old versions of a key from which it is faster to seek the next key.
const seekVersionsMin = 8

// applyBatch removes the keys that a batch puts from the gaps, and adds them to recentPuts. If the batch uses staged
// writes, all gaps are dropped. It must be called before the group becomes readable.
func (g *gapCache) applyBatch(group uint64, batch *storage.Batch) {
	if len(batch.Writes) == 0 && !batch.Adopt && !batch.Merge {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	defer g.publish()
	g.lastWriteGroup = group
	if batch.Adopt || batch.Merge {
		g.known, g.recentPuts, g.recentPutsBytes, g.putsSinceGroup = nil, nil, 0, group
		return
	}
	for i := range batch.Writes {
		if w := &batch.Writes[i]; !w.Delete {
			key := string(w.Key)
			g.known, g.recentPuts = g.known.splitAt(key), append(g.recentPuts, recentPut{group, key})
			g.recentPutsBytes += recentPutBytes + len(w.Key)
		}
	}
	if g.recentPutsBytes <= recentPutsBytesMax {
		return
	}
	dropped := 0
	for ; g.recentPutsBytes > recentPutsBytesMax/2; dropped++ {
		g.putsSinceGroup = g.recentPuts[dropped].group
		g.recentPutsBytes -= recentPutBytes + len(g.recentPuts[dropped].key)
	}
	g.recentPuts = slices.Delete(g.recentPuts, 0, dropped)
}

// ShrinkCaches forgets most of the keys that the store keeps as separate small objects, which can fragment the heap.
// Later scans may have to skip deleted keys again. It must not be called concurrently with Save or Scan.
func (s *Store) ShrinkCaches() {
	s.ownGaps = nil
	s.gaps.shrink()
}

// shrink only keeps the most valuable gaps of the newest group.
func (g *gapCache) shrink() {
	g.mu.Lock()
	defer g.mu.Unlock()
	best := gapList{bytesMax: shrunkGapsBytesMax} // trim would copy a path for each gap, and settle the weights
	g.known.visitAll(best.add)
	g.known = (*gapSet)(nil).addAll(best.gaps, gapsBytesMax)
	g.recentPuts, g.recentPutsBytes, g.putsSinceGroup = nil, 0, g.lastWriteGroup
	g.published.Store(nil)
	g.publish()
}

// publish makes the changes visible to atGroup. It displaces at most one earlier state for each group with writes. mu
// must be held.
func (g *gapCache) publish() {
	if g.atGroup(g.lastWriteGroup) == g.known {
		return
	}
	var history gapHistory
	if old := g.published.Load(); old != nil {
		history = *old
	}
	if history[0].firstGroup < g.lastWriteGroup {
		copy(history[1:], history[:])
	}
	history[0].firstGroup, history[0].gaps = g.lastWriteGroup, g.known
	g.published.Store(&history)
}

// atGroup returns the gaps of the state at a saved group, or nil if they are forgotten.
func (g *gapCache) atGroup(group uint64) *gapSet {
	if history := g.published.Load(); history != nil {
		for _, h := range history {
			if h.firstGroup <= group {
				return h.gaps
			}
		}
	}
	return nil
}

// addFound adds gaps that a scan found in the state at a group, without the keys that were put since. It ignores the
// gaps if recentPuts does not reach back to that group, or if correcting them takes too long.
func (g *gapCache) addFound(group uint64, found []gap, entryCount int) {
	if len(found) == 0 {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	later := g.recentPuts[sort.Search(len(g.recentPuts), func(i int) bool { return g.recentPuts[i].group > group }):]
	if group < g.putsSinceGroup || len(later) > entryCount {
		return
	}
	known, splits := g.known.addAll(found, gapsBytesMax), 0
	for i := range later {
		before := known
		if known = known.splitAt(later[i].key); known != before {
			splits++
		}
		if splits > lateSplitsMax {
			return
		}
	}
	g.known = known
	g.publish()
}

// gapList collects the gaps of one scan. Above bytesMax, it drops those of the lowest ranks.
type gapList struct {
	gaps            []gap
	bytes, bytesMax int
}

func (l *gapList) add(g gap) {
	l.gaps, l.bytes = append(l.gaps, g), l.bytes+g.bytes()
	if l.bytes <= l.bytesMax {
		return
	}
	l.sortByRank()
	kept := len(l.gaps)
	for ; l.bytes > l.bytesMax/4*3; kept-- { // make room for many, so that we rarely sort
		l.bytes -= l.gaps[kept-1].bytes()
	}
	l.gaps = slices.Delete(l.gaps, kept, len(l.gaps))
}

// best returns up to count gaps of the highest ranks.
func (l *gapList) best(count int) []gap {
	l.sortByRank()
	return l.gaps[:min(len(l.gaps), count)]
}

func (l *gapList) sortByRank() {
	slices.SortFunc(l.gaps, func(a, b gap) int { return b.rank() - a.rank() })
}

// scanner visits the keys of a state.
//
// Its iterator must return all versions. Otherwise, Badger skips deleted keys and old versions itself, one by one.
// Since Badger reads two keys ahead, it would even do this slow skipping within known gaps and beyond the end of the
// range. For the same reasons, it must also return the versions that are newer than the state.
type scanner struct {
	it        iterator
	version   uint64 // the newest version that belongs to the state
	prefix    []byte // common prefix of the state keys
	values    valueReader
	group     uint64 // the group of the state
	knownGaps *gapSet
	foundGaps gapList        // gaps that this scan has found
	yield     func() error   // see storage.YieldingSnapshot; may be nil
	skipsLeft *int           // see Store.ScanHeadsPart; may be nil
	waitTimer *diskWaitTimer // only used with skipsLeft
	// reopen replaces the iterator, and may be nil. An iterator keeps Badger's memory tables from being freed after their
	// flush, so each slow scan would otherwise hold its own.
	reopen func() error

	rest             []byte // where the scan has stopped for lack of skipsLeft, or nil
	yieldErr         error  // the first error of yield
	position         []byte // all keys before it are done
	gapFrom          []byte // start of the current gap: right after the last key that exists
	skippedCount     int    // entries since gapFrom that a longer gap would save: deleted keys, other versions and seeks
	seekCount        int    // seeks since gapFrom
	entryCount       int    // all entries that the scan has read, and entriesPerSeek for each seek
	entryCountAtOpen int    // entryCount at the last call of reopen
}

func (s *scanner) isReopenDue() bool {
	return s.reopen != nil && s.entryCount-s.entryCountAtOpen >= entriesPerIterator
}

// visitRange visits the keys in [from, to), ascending.
func (s *scanner) visitRange(from, to []byte, visit storage.HeadVisitor) error {
	s.position, s.gapFrom = slices.Clone(from), slices.Clone(from)
	for {
		next, ended := s.knownGaps.skip(s.position)
		if ended || to != nil && bytes.Compare(next, to) >= 0 {
			s.recordGap(next, ended)
			return nil
		}
		if s.isReopenDue() {
			if err := s.reopen(); err != nil {
				return err
			}
			s.entryCountAtOpen = s.entryCount
		}
		s.position = slices.Clone(next)
		s.countEntries(entriesPerSeek)
		needsSeek, err := s.visitUntilSeek(from, to, visit)
		if err != nil || !needsSeek {
			return err
		}
		// One seek is the price of a known gap. More are needed if, for example, puts have split it and were deleted.
		if s.seekCount++; s.seekCount > 1 {
			s.skippedCount += entriesPerSeek
		}
	}
}

// visitUntilSeek visits keys until it is faster to seek or time to reopen, and reports whether that is why it stopped.
func (s *scanner) visitUntilSeek(from, to []byte, visit storage.HeadVisitor) (needsSeek bool, err error) {
	ended, versions, start := true, 0, slices.Concat(s.prefix, s.position)
	var storedKey, storedValue []byte
	load := func() ([]byte, error) { return s.values.value(storedKey, storedValue) }
	step := func(item *badger.Item, stored []byte) error {
		key := item.Key()[len(s.prefix):]
		entries, isDeleted := 1+len(key)/keyBytesPerEntry, item.IsDeletedOrExpired()
		if isDeleted {
			entries += len(stored) / fillerBytesPerEntry
		}
		s.countEntries(entries)
		s.countWait()
		switch {
		case bytes.Compare(key, s.position) < 0: // an old version
			s.skippedCount += entries
			versions++
			needsSeek = versions >= seekVersionsMin
			return nil
		case to != nil && bytes.Compare(key, to) >= 0:
			s.recordGap(key, false)
			return errStop
		case s.yieldErr != nil:
			s.recordGap(key, false) // so that the next scan gets further
			return s.yieldErr
		case s.skipsLeft != nil && *s.skipsLeft < 0 && bytes.Compare(key, from) > 0:
			s.rest = slices.Clone(key)
			s.recordGap(key, false)
			return errStop
		case s.isReopenDue() && bytes.Compare(item.Key(), start) > 0: // seeking start again could loop forever
			s.position, needsSeek = append(s.position[:0], key...), true
			return nil
		case item.Version() > s.version:
			s.skippedCount += entries
			s.position, versions = append(s.position[:0], key...), 0
			next, none := s.knownGaps.skip(key)
			needsSeek = none || !bytes.Equal(next, key)
			return nil
		}
		s.position, versions = append(append(s.position[:0], key...), 0), 0
		if isDeleted { // do not seek earlier, because a gap between two puts may have no entry at all
			s.skippedCount += entries
			next, none := s.knownGaps.skip(s.position)
			needsSeek = none || !bytes.Equal(next, s.position)
			return nil
		}
		s.recordGap(key, false)
		s.gapFrom, s.skippedCount, s.seekCount = append(s.gapFrom[:0], s.position...), 0, 0
		s.addSkipsLeft(entries)
		storedKey, storedValue = item.Key(), stored
		head, size, err := s.values.valuePrefix(storedKey, stored, storage.HeadBytes)
		if err != nil {
			return err
		}
		return visit(key, head, size, load)
	}
	err = walkItems(s.it, start, func(item *badger.Item, stored []byte) error {
		err := step(item, stored)
		if needsSeek = needsSeek && err == nil; needsSeek {
			err = errStop
		}
		ended = err == nil
		return err
	})
	if ended && err == nil {
		s.recordGap(nil, true)
	}
	return needsSeek, err
}

func (s *scanner) addSkipsLeft(n int) {
	if s.skipsLeft != nil {
		*s.skipsLeft += n
	}
}

// countWait counts a wait for the disk since its last call as skipped entries.
func (s *scanner) countWait() {
	if s.skipsLeft != nil {
		*s.skipsLeft -= s.waitTimer.lap()
	}
}

// countEntries counts entries as read, and as skipped until their key is visited.
func (s *scanner) countEntries(n int) {
	s.addSkipsLeft(-n)
	if s.entryCount += n; s.yield != nil && s.entryCount%entriesPerYield < n {
		s.yieldErr = cmp.Or(s.yieldErr, s.yield())
	}
}

// recordGap remembers the gap before a key, or up to the end of the state, if the scan has skipped many entries in it.
func (s *scanner) recordGap(key []byte, ended bool) {
	// A gap must not end with the empty key, because an empty end means that there is no upper bound.
	if s.skippedCount >= gapSkippedMin && (ended || len(key) > 0) {
		s.foundGaps.add(newGap(string(s.gapFrom), string(key), s.skippedCount, s.group))
	}
}
