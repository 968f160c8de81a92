package watch

import (
	"slices"
	"sort"
	"strings"
)

const (
	// blockChanges is the number of consecutive changes of a segment that are sorted together. An offset fits in a byte.
	blockChanges = 256
	// sortsPerSearchMax keeps the first search of a large journal from taking ten times as long as reading it.
	sortsPerSearchMax = 16
)

// keySearch finds the changes of the keys in [from, end).
//
// Most changes in the journal can be those of another user. If each poll had to read them, a user with many watches
// would be throttled for this work, fall further behind, and read even more. So a search sorts the blocks that it has
// read in vain, and later ones skip these with a binary search. Writes pay nothing for this.
type keySearch struct {
	from, end string
	sorts     int // number of blocks that it has sorted
}

// visitKeys is like visit, but skips the entries that change no key in [keyFrom, keyEnd).
func (j *Journal) visitKeys(from, to uint64, keyFrom, keyEnd string, f entryVisitor) {
	search := keySearch{from: keyFrom, end: keyEnd}
	for i := j.segmentOf(from); i < len(j.segments) && j.segments[i].firstPosition < to; i++ {
		s := &j.segments[i]
		for k := s.search(from); ; k++ {
			match, ok := search.next(s, s.changesBefore(k), i == len(j.segments)-1)
			if !ok {
				break
			}
			for int(s.entries[k].changesEnd) <= match {
				k++
			}
			if position := s.entries[k].position; position >= to || !f(position, s.instanceOf(k), s.changesOf(k)) {
				return
			}
		}
	}
}

// next returns the index of the first matching change of a segment, beginning at index i.
func (q *keySearch) next(s *segment, i int, isGrowing bool) (match int, ok bool) {
	for ; i < len(s.changes); i += blockChanges - i%blockChanges {
		n, offset := i/blockChanges, i%blockChanges
		block := s.changes[i-offset : min(i-offset+blockChanges, len(s.changes))]
		isSorted := n < len(s.keyOrders) && len(s.keyOrders[n]) == len(block)
		if isSorted && !q.matchesAny(block, s.keyOrders[n]) {
			continue
		}
		for k := range block[offset:] {
			if inRange(block[offset+k].Key, q.from, q.end) {
				return i + k, true
			}
		}
		if !isSorted && offset == 0 && (len(block) == blockChanges || !isGrowing) && q.sorts < sortsPerSearchMax {
			for len(s.keyOrders) <= n {
				s.keyOrders = append(s.keyOrders, nil)
			}
			s.keyOrders[n] = sortByKey(block)
			q.sorts++
		}
	}
	return 0, false
}

// matchesAny reports whether a block has a matching change. order is the result of sortByKey.
func (q *keySearch) matchesAny(block []change, order []uint8) bool {
	i := sort.Search(len(order), func(i int) bool { return block[order[i]].Key >= q.from })
	return i < len(order) && inRange(block[order[i]].Key, q.from, q.end)
}

// sortByKey returns the offsets of the changes in a block, in the order of their keys.
func sortByKey(block []change) []uint8 {
	order := make([]uint8, len(block))
	for i := range order {
		order[i] = uint8(i)
	}
	slices.SortFunc(order, func(a, b uint8) int { return strings.Compare(block[a].Key, block[b].Key) })
	return order
}
