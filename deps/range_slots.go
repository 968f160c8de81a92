package deps

import (
	"slices"
	"sort"

	"github.com/epaxos/epaxos/epaxos"
)

// rangeSlots is an interval map. For each key, it has the highest slot among the ranges that contain the key, for one
// mode and column. Finding it takes two binary searches, however the ranges overlap. The zero value has no ranges.
//
// Invariants: the intervals are sorted, and the first one begins at "". Each other one begins where a range of the
// index begins or ends. Slots are exact above the floor.
type rangeSlots struct {
	chunks  []*intervalChunk // none is empty
	highest epaxos.Slot      // no interval has a higher slot
}

// intervalChunk contains neighbouring intervals.
type intervalChunk struct {
	intervals []interval
	slotFloor epaxos.Slot // lower slots in intervals count as this one, so a broad range need not visit them
	highest   epaxos.Slot // of all intervals, including lowest
}

// interval contains the keys from start to the start of the next interval.
type interval struct {
	start string
	slot  epaxos.Slot
}

const (
	chunkIntervalsMax     = 256                   // a chunk is split at this number of intervals
	chunkPairIntervalsMin = chunkIntervalsMax / 2 // two neighbouring chunks with fewer intervals are merged
)

// insert adds the slot of a range, which must not be empty.
func (m *rangeSlots) insert(access *epaxos.Access, slot epaxos.Slot) {
	if len(m.chunks) == 0 {
		m.chunks = []*intervalChunk{{intervals: []interval{{}}}}
	}
	m.highest = max(m.highest, slot)
	m.splitAt(access.Key)
	m.splitAt(access.End)
	m.visit(access, func(c *intervalChunk, part []interval) {
		c.highest = max(c.highest, slot)
		if len(part) == len(c.intervals) {
			c.slotFloor = max(c.slotFloor, slot)
			return
		}
		for i := range part {
			part[i].slot = max(part[i].slot, slot)
		}
	})
}

// raise returns the highest slot of the ranges that overlap an access, or slot if that is higher. The access must not
// be an empty range.
func (m *rangeSlots) raise(access *epaxos.Access, slot epaxos.Slot) epaxos.Slot {
	if m.highest <= slot {
		return slot
	}
	m.visit(access, func(c *intervalChunk, part []interval) {
		if len(part) == len(c.intervals) {
			slot = max(slot, c.highest)
		} else {
			slot = max(slot, c.slotFloor, highestSlot(part))
		}
	})
	return slot
}

// visit calls f with the intervals of each chunk that overlap an access.
func (m *rangeSlots) visit(access *epaxos.Access, f func(c *intervalChunk, part []interval)) {
	first, from := m.find(access.Key)
	last, to := first, from
	if access.Range {
		last, to = m.findLast(func(start string) bool { return access.EndsBefore(start) })
	}
	for _, c := range m.chunks[first:last] {
		f(c, c.intervals[from:])
		from = 0
	}
	f(m.chunks[last], m.chunks[last].intervals[from:to+1])
}

// find returns the position of the interval that contains a key.
func (m *rangeSlots) find(key string) (chunk, at int) {
	return m.findLast(func(start string) bool { return start > key })
}

// findLast returns the position of the last interval whose start is not too high.
func (m *rangeSlots) findLast(tooHigh func(start string) bool) (chunk, at int) {
	chunk = sort.Search(len(m.chunks), func(i int) bool { return tooHigh(m.chunks[i].intervals[0].start) }) - 1
	intervals := m.chunks[chunk].intervals
	return chunk, sort.Search(len(intervals), func(i int) bool { return tooHigh(intervals[i].start) }) - 1
}

// splitAt lets an interval begin at a key, without changing any slot.
func (m *rangeSlots) splitAt(key string) {
	chunk, at := m.find(key)
	c := m.chunks[chunk]
	if c.intervals[at].start == key {
		c.intervals[at].start = key // equal, but the old string would keep a truncated command in memory
		return
	}
	c.intervals = slices.Insert(c.intervals, at+1, interval{key, c.intervals[at].slot})
	if len(c.intervals) >= chunkIntervalsMax {
		all := c.appendIntervals(nil)
		left, right := slices.Clone(all[:len(all)/2]), slices.Clone(all[len(all)/2:])
		m.chunks = slices.Replace(m.chunks, chunk, chunk+1, newIntervalChunk(left), newIntervalChunk(right))
	}
}

// joinAt joins the interval that begins at a key with the previous one, unless their slots differ above floor. If they
// do, a range above floor begins or ends there. So it suffices to call joinAt for both ends of each removed range.
func (m *rangeSlots) joinAt(key string, floor epaxos.Slot) {
	if m.highest <= floor {
		*m = rangeSlots{}
		return
	}
	chunk, at := m.find(key)
	c := m.chunks[chunk]
	if key == "" || c.intervals[at].start != key {
		return
	}
	previousChunk, previous := m.findLast(func(start string) bool { return start >= key })
	if max(m.chunks[previousChunk].slotAt(previous), floor) != max(c.slotAt(at), floor) {
		return
	}
	c.intervals = slices.Delete(c.intervals, at, at+1)
	if len(c.intervals) == 0 {
		m.chunks = slices.Delete(m.chunks, chunk, chunk+1)
		return
	}
	c.highest = max(c.slotFloor, highestSlot(c.intervals))
	m.mergeIfSmall(chunk)
	m.mergeIfSmall(chunk - 1)
}

// mergeIfSmall merges a chunk with the next one, if both exist and are small.
func (m *rangeSlots) mergeIfSmall(at int) {
	if at < 0 || at+1 >= len(m.chunks) {
		return
	}
	if left, right := m.chunks[at], m.chunks[at+1]; len(left.intervals)+len(right.intervals) < chunkPairIntervalsMin {
		m.chunks = slices.Replace(m.chunks, at, at+2, newIntervalChunk(right.appendIntervals(left.appendIntervals(nil))))
	}
}

func newIntervalChunk(intervals []interval) *intervalChunk {
	return &intervalChunk{intervals: intervals, highest: highestSlot(intervals)}
}

func (c *intervalChunk) slotAt(i int) epaxos.Slot { return max(c.slotFloor, c.intervals[i].slot) }

// appendIntervals appends the intervals of the chunk with their effective slots.
func (c *intervalChunk) appendIntervals(to []interval) []interval {
	for i := range c.intervals {
		to = append(to, interval{c.intervals[i].start, c.slotAt(i)})
	}
	return to
}

func highestSlot(intervals []interval) (highest epaxos.Slot) {
	for i := range intervals {
		highest = max(highest, intervals[i].slot)
	}
	return highest
}
