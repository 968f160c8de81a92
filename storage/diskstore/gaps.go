package diskstore

import (
	"bytes"
	"math/bits"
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
//
// If there are too many gaps, it keeps those that save the most entries for their size. Thus a user cannot keep
// displacing a long run of deleted keys with short ones, while one request scans it hundreds of times.
type gapCache struct {
	published atomic.Pointer[groupGaps] // known and newestGroup, so that a scan does not wait for mu

	mu              sync.Mutex
	known           []gap       // gaps in the newest group, ascending and disjoint; copied on write
	newestGroup     uint64      // the group that is saved, or is being saved
	recentPuts      []recentPut // the latest puts, which correct gaps that were found in an earlier group
	recentPutsBytes int         // size of recentPuts
	putsSinceGroup  uint64      // recentPuts contains all keys that were put after this group
}

// gap is a range [from, to) without keys. If to is empty, there is no upper bound.
type gap struct {
	from, to string
	saving   int // roughly how many entries it saves a scan; 0 if probably none
}

func (g gap) bytes() int { return gapBytes + len(g.from) + len(g.to) }

// rank is the logarithm of what a gap saves for each of its bytes. It is at most 64.
func (g gap) rank() int { return bits.Len64(uint64(g.saving) * gapsBytesMax / uint64(g.bytes())) }

type groupGaps struct {
	group uint64
	gaps  []gap
}

type recentPut struct {
	group uint64
	key   string
}

const (
	// gapsBytesMax limits the memory for a list of gaps, each of which takes gapBytes and its bounds. With short keys, it
	// has room for the gaps between all keys that a request may scan.
	gapsBytesMax = 1 << 20
	gapBytes     = 40
	// agingGroups is the number of groups after which savings count half, because compactions remove deleted keys.
	agingGroups = 1024
	// recentPutsBytesMax limits the memory for recentPuts, each of which takes recentPutBytes and its key.
	recentPutsBytesMax = 1 << 20
	recentPutBytes     = 32
)

// entriesPerSeek is about how many entries a scan can read in the time of one seek.
const entriesPerSeek = 32

// keyBytesPerEntry is the length of a key that takes as long to read as one more entry.
const keyBytesPerEntry = 128

// entriesPerYield is the number of entries between two calls of scanner.yield, about 100 µs.
const entriesPerYield = 256

// gapSkippedMin is the value of scanner.skippedCount from which a scan remembers a gap.
var gapSkippedMin = entriesPerSeek

// seekVersionsMin is the number of old versions of a key from which it is faster to seek the next key.
const seekVersionsMin = 8

// skipGaps returns the first possible key at or after pos that is not in a gap. If ended is true, no key follows.
func skipGaps(known []gap, pos []byte) (next []byte, ended bool) {
	at := sort.Search(len(known), func(i int) bool { return known[i].from > string(pos) }) - 1
	switch {
	case at < 0 || known[at].to != "" && known[at].to <= string(pos):
		return pos, false
	case known[at].to == "":
		return nil, true
	default:
		return []byte(known[at].to), false
	}
}

// applyBatch removes the keys that a batch puts from the gaps, and adds them to recentPuts. If the batch uses staged
// writes, all gaps are dropped. It must be called before the group becomes readable.
func (g *gapCache) applyBatch(group uint64, batch *storage.Batch) {
	g.mu.Lock()
	defer g.mu.Unlock()
	defer g.publish()
	if g.newestGroup = group; group%agingGroups == 0 {
		g.known = agedGaps(g.known)
	}
	if batch.Adopt || batch.Merge {
		g.known, g.recentPuts, g.recentPutsBytes, g.putsSinceGroup = nil, nil, 0, group
		return
	}
	before := len(g.recentPuts)
	for i := range batch.Writes {
		if w := &batch.Writes[i]; !w.Delete {
			g.recentPuts = append(g.recentPuts, recentPut{group, string(w.Key)})
			g.recentPutsBytes += recentPutBytes + len(w.Key)
		}
	}
	g.splitAt(g.recentPuts[before:])
	if g.recentPutsBytes <= recentPutsBytesMax {
		return
	}
	for ; g.recentPutsBytes > recentPutsBytesMax/2; g.recentPuts = g.recentPuts[1:] {
		g.putsSinceGroup = g.recentPuts[0].group
		g.recentPutsBytes -= recentPutBytes + len(g.recentPuts[0].key)
	}
	g.recentPuts = slices.Clone(g.recentPuts)
}

// agedGaps returns a list with half the savings. If the list is long enough to slow down saves, it drops the gaps that
// seem to save nothing. A short one keeps them, because the saving of a queue's gap also shrinks with each split.
func agedGaps(gaps []gap) (aged []gap) {
	const shortListMax = 2048
	for _, g := range gaps {
		if g.saving > 0 || len(gaps) <= shortListMax {
			aged = append(aged, gap{g.from, g.to, (g.saving + 1) / 2})
		}
	}
	return aged
}

// publish makes the changes visible to atGroup. mu must be held.
func (g *gapCache) publish() { g.published.Store(&groupGaps{g.newestGroup, g.known}) }

// atGroup returns the gaps if group is the newest one.
func (g *gapCache) atGroup(group uint64) []gap {
	if p := g.published.Load(); p != nil && p.group == group {
		return p.gaps
	}
	return nil
}

// addFound adds gaps that a scan found in the state at a group, without the keys that were put since. It ignores the
// gaps if recentPuts does not reach back to that group.
func (g *gapCache) addFound(group uint64, found []gap) {
	if len(found) == 0 {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if group < g.putsSinceGroup {
		return
	}
	defer g.publish()
	g.known = mergeGaps(g.known, found)
	later := sort.Search(len(g.recentPuts), func(i int) bool { return g.recentPuts[i].group > group })
	g.splitAt(g.recentPuts[later:])
}

// mergeGaps returns the union of two ascending lists of gaps, without changing them, as far as it fits into
// gapsBytesMax. Savings are not added up, because many scans may have found the same gap.
func mergeGaps(known, found []gap) []gap {
	merged := make([]gap, 0, len(known)+len(found))
	for a, b := known, found; len(a)+len(b) > 0; a = a[1:] {
		if len(a) == 0 || len(b) > 0 && b[0].from < a[0].from {
			a, b = b, a
		}
		switch next, last := a[0], len(merged)-1; {
		case next.from == next.to && next.to != "": // empty
		case last < 0 || merged[last].to != "" && merged[last].to < next.from:
			merged = append(merged, next)
		default:
			joined := &merged[last]
			if joined.to != "" && (next.to == "" || next.to > joined.to) {
				joined.to = next.to
			}
			joined.saving = max(joined.saving, next.saving)
		}
	}
	return bestGaps(merged)
}

// bestGaps returns the gaps of the highest ranks that fit into gapsBytesMax. Scans find the others again if necessary.
func bestGaps(gaps []gap) []gap {
	total := 0
	for i := range gaps {
		total += gaps[i].bytes()
	}
	if total <= gapsBytesMax {
		return gaps
	}
	var bytesByRank [65]int
	for i := range gaps {
		bytesByRank[gaps[i].rank()] += gaps[i].bytes()
	}
	lowest, room := len(bytesByRank)-1, gapsBytesMax // room is for the gaps of the lowest rank that we keep
	for ; bytesByRank[lowest] <= room; lowest-- {
		room -= bytesByRank[lowest]
	}
	var best []gap // a copy, so that the memory of the other gaps can be freed
	for _, g := range gaps {
		rank := g.rank()
		if rank == lowest {
			room -= g.bytes()
		}
		if rank > lowest || rank == lowest && room >= 0 {
			best = append(best, g)
		}
	}
	return best
}

// splitAt splits each gap at the keys of puts that it contains. The parts share its saving.
func (g *gapCache) splitAt(puts []recentPut) {
	if len(puts) == 0 || len(g.known) == 0 {
		return
	}
	keys := make([]string, len(puts))
	for i := range puts {
		keys[i] = puts[i].key
	}
	slices.Sort(keys)
	known := make([]gap, 0, len(g.known)+len(keys))
	for _, entry := range g.known {
		first := len(known)
		at, _ := slices.BinarySearch(keys, entry.from)
		for keys = keys[at:]; len(keys) > 0 && (entry.to == "" || keys[0] < entry.to); keys = keys[1:] {
			if entry.from < keys[0] {
				known = append(known, gap{from: entry.from, to: keys[0]})
			}
			entry.from = keys[0] + "\x00"
		}
		if entry.to == "" || entry.from < entry.to {
			known = append(known, entry)
		}
		for i := first; i < len(known); i++ {
			known[i].saving = entry.saving / (len(known) - first)
		}
	}
	g.known = bestGaps(known)
}

// scanner visits the keys of a state.
//
// Its iterator must return all versions. Otherwise, Badger skips deleted keys and old versions itself, one by one.
// Since Badger reads two keys ahead, it would even do this slow skipping within known gaps and beyond the end of the
// range. For the same reasons, it must also return the versions that are newer than the state.
type scanner struct {
	it        *badger.Iterator
	version   uint64 // the newest version that belongs to the state
	prefix    []byte // common prefix of the state keys
	values    valueReader
	knownGaps []gap
	foundGaps []gap  // gaps that this scan has found
	yield     func() // lets other goroutines run; may be nil

	position     []byte // all keys before it are done
	gapFrom      []byte // start of the current gap: right after the last key that exists
	skippedCount int    // entries since gapFrom that a longer gap would save: deleted keys, other versions and seeks
	seekCount    int    // seeks since gapFrom
	entryCount   int    // all entries that the scan has read, and entriesPerSeek for each seek
}

// visitRange visits the keys in [from, to), ascending.
func (s *scanner) visitRange(from, to []byte, visit storage.HeadVisitor) error {
	s.position, s.gapFrom = slices.Clone(from), slices.Clone(from)
	for {
		next, ended := skipGaps(s.knownGaps, s.position)
		if ended || to != nil && bytes.Compare(next, to) >= 0 {
			s.recordGap(next, ended)
			return nil
		}
		s.position = slices.Clone(next)
		s.countEntries(entriesPerSeek)
		needsSeek, err := s.visitUntilSeek(to, visit)
		if err != nil || !needsSeek {
			return err
		}
		// One seek is the price of a known gap. More are needed if, for example, puts have split it and were deleted.
		if s.seekCount++; s.seekCount > 1 {
			s.skippedCount += entriesPerSeek
		}
	}
}

// visitUntilSeek visits keys until it is faster to seek, and reports whether that is why it stopped.
func (s *scanner) visitUntilSeek(to []byte, visit storage.HeadVisitor) (needsSeek bool, err error) {
	ended, versions := true, 0
	var storedKey, storedValue []byte
	load := func() ([]byte, error) { return s.values.value(storedKey, storedValue) }
	step := func(item *badger.Item, stored []byte) error {
		key := item.Key()[len(s.prefix):]
		entries := 1 + len(key)/keyBytesPerEntry
		s.countEntries(entries)
		switch {
		case bytes.Compare(key, s.position) < 0: // an old version
			s.skippedCount += entries
			versions++
			needsSeek = versions >= seekVersionsMin
			return nil
		case to != nil && bytes.Compare(key, to) >= 0:
			s.recordGap(key, false)
			return errStop
		case item.Version() > s.version:
			s.skippedCount += entries
			s.position, versions = append(s.position[:0], key...), 0
			next, none := skipGaps(s.knownGaps, key)
			needsSeek = none || !bytes.Equal(next, key)
			return nil
		}
		s.position, versions = append(append(s.position[:0], key...), 0), 0
		next, none := skipGaps(s.knownGaps, s.position)
		needsSeek = none || !bytes.Equal(next, s.position)
		if item.IsDeletedOrExpired() {
			s.skippedCount += entries
			return nil
		}
		s.recordGap(key, false)
		s.gapFrom, s.skippedCount, s.seekCount = append(s.gapFrom[:0], s.position...), 0, 0
		storedKey, storedValue = item.Key(), stored
		head, size, err := s.values.valuePrefix(storedKey, stored, storage.HeadBytes)
		if err != nil {
			return err
		}
		return visit(key, head, size, load)
	}
	err = walkItems(s.it, slices.Concat(s.prefix, s.position), func(item *badger.Item, stored []byte) error {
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

func (s *scanner) countEntries(n int) {
	if s.entryCount += n; s.yield != nil && s.entryCount%entriesPerYield < n {
		s.yield()
	}
}

// recordGap remembers the gap before a key, or up to the end of the state, if the scan has skipped many entries in it.
func (s *scanner) recordGap(key []byte, ended bool) {
	// A gap must not end with the empty key, because an empty end means that there is no upper bound.
	if s.skippedCount >= gapSkippedMin && (ended || len(key) > 0) {
		s.foundGaps = append(s.foundGaps, gap{string(s.gapFrom), string(key), s.skippedCount})
	}
}
