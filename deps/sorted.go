package deps

import (
	"slices"
	"sort"

	"github.com/epaxos/epaxos/epaxos"
)

const (
	chunkEntriesMax     = 512                 // a chunk is split at this number of entries
	chunkPairEntriesMin = chunkEntriesMax / 2 // two neighbouring chunks with fewer entries are merged
)

// sortedEntries is a sorted list of entries, divided into chunks of neighbouring entries.
type sortedEntries struct {
	chunks            []*chunk
	columnCount       int
	hasOnlySingleKeys bool // whether all entries are single keys, so that each key belongs to exactly one chunk
}

// chunk contains neighbouring entries.
//
// Invariants: entries is sorted and not empty. highestSlots is exact above the floor. At or below it, it may have slots
// that Truncate has removed.
type chunk struct {
	entries      []*entry
	highestSlots []epaxos.Slot // highest slot by mode and column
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
	c.noteEntry(e)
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
		return
	}
	s.mergeIfSmall(at)
	s.mergeIfSmall(at - 1)
}

// mergeIfSmall merges a chunk with the next one, if both exist and are small. Otherwise, a few entries that stay in use
// could each keep a chunk, which every query must visit.
func (s *sortedEntries) mergeIfSmall(at int) {
	if at < 0 || at+1 >= len(s.chunks) {
		return
	}
	if left, right := s.chunks[at].entries, s.chunks[at+1].entries; len(left)+len(right) < chunkPairEntriesMin {
		s.chunks = slices.Replace(s.chunks, at, at+2, s.newChunk(slices.Concat(left, right)))
	}
}

// noteInstance updates the maximums of the chunk that contains e.
func (s *sortedEntries) noteInstance(e *entry, column int, slot epaxos.Slot, mode epaxos.Mode) {
	s.chunks[s.chunkOf(e)].noteInstance(column, slot, mode)
}

// raise raises into to the highest instances of the entries in a range, which must be single keys. It only visits the
// entries of a chunk if the range begins or ends within the chunk.
func (s *sortedEntries) raise(access *epaxos.Access, into epaxos.Dependencies) {
	chunks := s.chunks[s.firstChunk(access):]
	chunks = chunks[:sort.Search(len(chunks), func(i int) bool { return access.EndsBefore(chunks[i].entries[0].key) })]
	for i, c := range chunks {
		switch isInner := i > 0 && i < len(chunks)-1; {
		case isInner || c.entries[0].overlaps(access) && c.entries[len(c.entries)-1].overlaps(access):
			c.raise(access.Mode, into)
		case c.mayHaveAbove(access.Mode, into):
			for _, e := range c.entries {
				if e.overlaps(access) {
					e.raise(access.Mode, into)
				}
			}
		}
	}
}

// appendAbove appends the instances above floor of all entries that overlap the group.
func (s *sortedEntries) appendAbove(
	group accessGroup, floor epaxos.Dependencies, found []epaxos.ColumnSlot,
) []epaxos.ColumnSlot {
	mode := group[0].Mode
	for _, c := range s.chunks[s.firstChunk(&group[0]):] {
		group = group.withoutEndingBefore(c.entries[0].key)
		if len(group) == 0 {
			break
		}
		if !c.mayHaveAbove(mode, floor) {
			continue
		}
		for _, e := range c.entries {
			if group.overlaps(e) {
				found = e.keyInstances.appendAbove(mode, floor, found)
			}
		}
	}
	return found
}

// firstChunk returns the index of the first chunk that may overlap the access. If there are ranges, this is always 0,
// because a range can begin in any earlier chunk.
func (s *sortedEntries) firstChunk(access *epaxos.Access) int {
	if !s.hasOnlySingleKeys {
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
		c.noteEntry(e)
	}
	return c
}

// noteEntry updates the maximums for a new entry.
func (c *chunk) noteEntry(e *entry) {
	if l := &e.firstList; l.lastSlot > 0 {
		c.noteInstance(int(l.column), l.lastSlot, l.mode)
	}
	for _, l := range e.otherLists {
		c.noteInstance(int(l.column), l.lastSlot, l.mode)
	}
}

func (c *chunk) noteInstance(column int, slot epaxos.Slot, mode epaxos.Mode) {
	i := modeIndex(mode)*(len(c.highestSlots)/modesMax) + column
	c.highestSlots[i] = max(c.highestSlots[i], slot)
}

// modeIndex returns the row of a mode in chunk.highestSlots. Unknown modes are treated as Write, which does not commute
// with any mode.
func modeIndex(mode epaxos.Mode) int {
	if int(mode) >= modesMax {
		return int(epaxos.Write)
	}
	return int(mode)
}

// conflictingSlots returns the highest slots by column of one row of highestSlots, or nil if it commutes with mode.
func (c *chunk) conflictingSlots(row int, mode epaxos.Mode) []epaxos.Slot {
	if epaxos.Mode(row).CommutesWith(mode) {
		return nil
	}
	columns := len(c.highestSlots) / modesMax
	return c.highestSlots[row*columns:][:columns]
}

// mayHaveAbove reports whether there may be an instance above floor that does not commute with mode.
func (c *chunk) mayHaveAbove(mode epaxos.Mode, floor epaxos.Dependencies) bool {
	for row := range modesMax {
		for column, highest := range c.conflictingSlots(row, mode) {
			if highest > slotAt(floor, column) {
				return true
			}
		}
	}
	return false
}

// raise raises into to the highest instances of the chunk that do not commute with mode.
func (c *chunk) raise(mode epaxos.Mode, into epaxos.Dependencies) {
	for row := range modesMax {
		for column, highest := range c.conflictingSlots(row, mode) {
			into[column] = max(into[column], highest)
		}
	}
}
