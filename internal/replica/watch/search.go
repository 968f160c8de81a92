package watch

import (
	"bytes"
	"slices"
	"sort"
	"strings"
)

// Finds the recent changes of the keys that a poll watches. Most changes can be those of another user. If each poll had
// to read them, a user with many watches would use up its time, fall further behind, and read even more. So a search
// that has read changes in vain adds them to a sorted index, segment.indexesByKey, and later searches skip them. Writes
// pay nothing for this. In the workload 06-watches of the overload campaign, the watches get 25,000 events per second
// with the index, and 11,000 without it.

const (
	// A search extends indexesByKey if it has read this many changes in vain that are not in it. The last segment still
	// grows, and each extension moves all of indexesByKey.
	missesBeforeSortMin  = 16
	lastSegmentMissesMin = 256
	// changesSortedPerSearchMax keeps the first search of many changes from taking ten times as long as reading them.
	changesSortedPerSearchMax = 4 << 10
)

// visitKeys is like visit, but skips the entries that change no key in [keyFrom, keyEnd). It uses r.matchMarksBuffer,
// so f must not call visitKeys.
func (r *Recent) visitKeys(from, to uint64, keyFrom, keyEnd string, f entryVisitor) {
	sortBudget := changesSortedPerSearchMax
	for i := r.segmentOf(from); i < len(r.segments) && r.segments[i].firstPosition < to; i++ {
		s := &r.segments[i]
		k, m := s.entriesBefore(from), keyMatcher{segment: s, keyFrom: keyFrom, keyEnd: keyEnd}
		if s.changesBefore(k) < len(s.indexesByKey) {
			m.matchMarks = r.markMatches(s.lookup(keyFrom, keyEnd))
		}
		for ; ; k++ {
			match, ok := m.next(s.changesBefore(k))
			if !ok {
				break
			}
			for int(s.entries[k].changesEnd) <= match {
				k++
			}
			if position := s.firstPosition + uint64(k); position >= to || !f(position, s.instanceOf(k), s.changesOf(k)) {
				return
			}
		}
		if m.misses >= lastSegmentMissesMin || m.misses >= missesBeforeSortMin && i < len(r.segments)-1 {
			sortBudget -= s.extendByKey(sortBudget)
		}
	}
}

// markMatches returns a slice that is 1 at the given indexes, and otherwise 0. It is valid until the next call.
func (r *Recent) markMatches(indexes []uint32) []byte {
	if len(indexes) == 0 {
		return nil
	}
	r.matchMarksBuffer = append(r.matchMarksBuffer[:0], make([]byte, slices.Max(indexes)+1)...)
	for _, i := range indexes {
		r.matchMarksBuffer[i] = 1
	}
	return r.matchMarksBuffer
}

// keyMatcher finds the changes of the keys in [keyFrom, keyEnd) in one segment.
type keyMatcher struct {
	segment         *segment
	keyFrom, keyEnd string
	matchMarks      []byte // 1 at the index of each match that is in segment.indexesByKey
	misses          int    // number of changes of other keys that it has read
}

// next returns the index of the first match, beginning at index i.
func (m *keyMatcher) next(i int) (match int, ok bool) {
	if offset := bytes.IndexByte(m.matchMarks[min(i, len(m.matchMarks)):], 1); offset >= 0 {
		return i + offset, true
	}
	for i = max(i, len(m.segment.indexesByKey)); i < len(m.segment.changes); i++ {
		if inRange(m.segment.changes[i].Key, m.keyFrom, m.keyEnd) {
			return i, true
		}
		m.misses++
	}
	return 0, false
}

// lookup returns the part of indexesByKey with the keys in [from, end).
func (s *segment) lookup(from, end string) []uint32 {
	rest := s.indexesByKey[s.countBelow(s.indexesByKey, from):]
	if end == "" {
		return rest
	}
	return rest[:s.countBelow(rest, end)]
}

// countBelow returns the number of changes in a part of indexesByKey whose keys are less than a key.
func (s *segment) countBelow(sorted []uint32, key string) int {
	if len(sorted) == 0 || s.changes[sorted[0]].Key >= key { // saves the second search of a lookup without matches
		return 0
	}
	return sort.Search(len(sorted), func(i int) bool { return s.changes[sorted[i]].Key >= key })
}

// extendByKey adds up to limit further changes to indexesByKey, and returns their number.
func (s *segment) extendByKey(limit int) int {
	old := len(s.indexesByKey)
	added := make([]uint32, min(limit, len(s.changes)-old))
	for i := range added {
		added[i] = uint32(old + i)
	}
	slices.SortFunc(added, func(a, b uint32) int { return strings.Compare(s.changes[a].Key, s.changes[b].Key) })
	s.indexesByKey = append(s.indexesByKey, added...)
	for i, index := range slices.Backward(added) { // merges the two sorted parts
		below := s.countBelow(s.indexesByKey[:old], s.changes[index].Key)
		copy(s.indexesByKey[below+i+1:], s.indexesByKey[below:old])
		s.indexesByKey[below+i], old = index, below
	}
	return len(added)
}
