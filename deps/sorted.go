package deps

import (
	"slices"

	"github.com/epaxos/epaxos/epaxos"
)

// chunkEntriesMax is the number of entries at which a chunk is split.
const chunkEntriesMax = 512

// sortedEntries is a sorted list of entries, divided into chunks of neighbouring entries.
type sortedEntries struct {
	chunks      []*chunk
	columnCount int
	pointsOnly  bool // whether all entries are single keys, so that each key belongs to exactly one chunk
}

// chunk contains neighbouring entries.
//
// Invariants: entries is sorted and not empty. highestSlots and maxEnd are at least as high as in all entries. They may
// be higher, since they are not updated when an entry is removed. A query then checks more entries than required, but
// the results above the floor are the same.
type chunk struct {
	entries      []*entry
	highestSlots []epaxos.Slot // highest slot by mode and column
	maxEnd       string        // the highest end of an entry
	unbounded    bool          // whether some entry is a range without an upper bound
}

// modesMax is the number of modes that keys can have, including the invalid mode 0.
const modesMax = int(epaxos.Add) + 1

// build replaces all entries, which need not be sorted.
func (s *sortedEntries) build(entries []*entry) {
	slices.SortFunc(entries, (*entry).compare)
	s.chunks = nil
	for part := range slices.Chunk(entries, chunkEntriesMax/2) {
		// Clone the entries, since the chunks grow and must not share memory.
		s.chunks = append(s.chunks, s.newChunk(slices.Clone(part)))
	}
}

func (s *sortedEntries) add(e *entry) {
	if len(s.chunks) == 0 {
		s.chunks = []*chunk{s.newChunk([]*entry{e})}
		return
	}
	at := s.chunkOf(e)
	c := s.chunks[at]
	position, _ := slices.BinarySearchFunc(c.entries, e, (*entry).compare)
	c.entries = slices.Insert(c.entries, position, e)
	c.extendBounds(e)
	if len(c.entries) < chunkEntriesMax {
		return
	}
	half := len(c.entries) / 2
	right := s.newChunk(slices.Clone(c.entries[half:]))
	s.chunks[at] = s.newChunk(slices.Clone(c.entries[:half]))
	s.chunks = slices.Insert(s.chunks, at+1, right)
}

func (s *sortedEntries) remove(e *entry) {
	at := s.chunkOf(e)
	c := s.chunks[at]
	position, found := slices.BinarySearchFunc(c.entries, e, (*entry).compare)
	if !found {
		panic("deps: an indexed entry is missing from its chunk")
	}
	c.entries = slices.Delete(c.entries, position, position+1)
	if len(c.entries) == 0 {
		s.chunks = slices.Delete(s.chunks, at, at+1)
	}
}

// noteInstance updates the maximums of the chunk that contains e.
func (s *sortedEntries) noteInstance(e *entry, column int, slot epaxos.Slot, mode epaxos.Mode) {
	highest := &s.chunks[s.chunkOf(e)].highestSlots[modeIndex(mode)*s.columnCount+column]
	*highest = max(*highest, slot)
}

// raise raises into to the highest instances of all entries that overlap the access.
func (s *sortedEntries) raise(access *epaxos.Access, into epaxos.Dependencies) {
	for _, c := range s.chunks[s.firstChunk(access):] {
		if endsBefore(access, c.entries[0].key) {
			return
		}
		if !c.mayReachKey(access.Key) || !c.mayHaveAbove(access.Mode, into) {
			continue
		}
		if c.within(access) {
			c.raise(access.Mode, into)
			continue
		}
		for _, e := range c.entries {
			if e.overlaps(access) {
				e.raise(access.Mode, into)
			}
		}
	}
}

// above appends the instances above floor of all entries that overlap the access.
func (s *sortedEntries) above(
	access *epaxos.Access, floor epaxos.Dependencies, found []epaxos.ColumnSlot,
) []epaxos.ColumnSlot {
	for _, c := range s.chunks[s.firstChunk(access):] {
		if endsBefore(access, c.entries[0].key) {
			break
		}
		if !c.mayReachKey(access.Key) || !c.mayHaveAbove(access.Mode, floor) {
			continue
		}
		for _, e := range c.entries {
			if e.overlaps(access) {
				found = e.keyInstances.above(access.Mode, floor, found)
			}
		}
	}
	return found
}

// firstChunk returns the index of the first chunk that may overlap the access. If there are ranges, this is always 0,
// because a range can begin in any earlier chunk.
func (s *sortedEntries) firstChunk(access *epaxos.Access) int {
	if !s.pointsOnly {
		return 0
	}
	at, _ := slices.BinarySearchFunc(s.chunks, access.Key, func(c *chunk, key string) int {
		if c.entries[len(c.entries)-1].key < key {
			return -1
		}
		return 1
	})
	return at
}

// chunkOf returns the index of the chunk that contains e, or that e belongs in.
func (s *sortedEntries) chunkOf(e *entry) int {
	after, _ := slices.BinarySearchFunc(s.chunks, e, func(c *chunk, e *entry) int {
		if c.entries[0].compare(e) <= 0 {
			return -1
		}
		return 1
	})
	return max(after-1, 0)
}

func (s *sortedEntries) newChunk(entries []*entry) *chunk {
	c := &chunk{entries: entries, highestSlots: make([]epaxos.Slot, modesMax*s.columnCount)}
	for _, e := range entries {
		c.extendBounds(e)
	}
	return c
}

// extendBounds updates maxEnd and highestSlots for a new entry.
func (c *chunk) extendBounds(e *entry) {
	switch {
	case e.end == nil:
		c.maxEnd = max(c.maxEnd, e.key)
	case *e.end == "":
		c.unbounded = true
	default:
		c.maxEnd = max(c.maxEnd, *e.end)
	}
	c.raiseHighestSlots(&e.firstList)
	for i := range e.otherLists {
		c.raiseHighestSlots(&e.otherLists[i])
	}
}

func (c *chunk) raiseHighestSlots(t *slotList) {
	if t.last > 0 {
		highest := &c.highestSlots[modeIndex(t.mode)*(len(c.highestSlots)/modesMax)+int(t.column)]
		*highest = max(*highest, t.last)
	}
}

// modeIndex returns the row of a mode in chunk.highestSlots. Unknown modes are treated as Write, which does not commute
// with any mode.
func modeIndex(mode epaxos.Mode) int {
	if int(mode) >= modesMax {
		return int(epaxos.Write)
	}
	return int(mode)
}

// mayReachKey reports whether the chunk may have an entry that contains key or ends after it.
func (c *chunk) mayReachKey(key string) bool { return c.unbounded || c.maxEnd >= key }

// within reports whether all entries begin within the access, and thus overlap it.
func (c *chunk) within(access *epaxos.Access) bool {
	return access.Range && c.entries[0].key >= access.Key && !endsBefore(access, c.entries[len(c.entries)-1].key)
}

// mayHaveAbove reports whether there may be an instance above floor that does not commute with mode.
func (c *chunk) mayHaveAbove(mode epaxos.Mode, floor epaxos.Dependencies) bool {
	columns := len(c.highestSlots) / modesMax
	for i, highest := range c.highestSlots {
		if highest > slotAt(floor, i%columns) && !epaxos.Mode(i/columns).CommutesWith(mode) {
			return true
		}
	}
	return false
}

func (c *chunk) raise(mode epaxos.Mode, into epaxos.Dependencies) {
	columns := len(c.highestSlots) / modesMax
	for i, highest := range c.highestSlots {
		if highest > into[i%columns] && !epaxos.Mode(i/columns).CommutesWith(mode) {
			into[i%columns] = highest
		}
	}
}
