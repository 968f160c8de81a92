package watch

import (
	"cmp"
	"slices"
	"sort"

	"github.com/epaxos/epaxos/internal/wire"
)

// partition is a range of keys that the same users may write (rule H8). It ends where the next one begins.
type partition struct {
	from   string
	bytes  int    // size of its changes in old segments
	oldest uint64 // the journal has none of its changes before this position
	// No change at or after this position was dropped. It is never inside a segment, so Journal.executedBefore does not
	// omit an instance with changes that a watch has received.
	completeSince uint64
}

// SetUsers partitions the keys at both ends of each prefix that a user may write. The journal keeps its changes.
func (w *Watches) SetUsers(users []wire.User) {
	bounds := []string{""}
	for i := range users {
		for _, prefix := range users[i].Write {
			bounds = append(bounds, prefix, wire.PrefixEnd(prefix))
		}
	}
	slices.Sort(bounds)
	bounds = append(slices.Compact(bounds), "") // the last partition has no upper bound
	j := &w.journal
	partitions := make([]partition, 1)
	for i, end := range bounds[1:] {
		partitions = append(partitions, partition{from: bounds[i], completeSince: j.completeSince(bounds[i], end)})
	}
	j.partitions = partitions
	for i := 0; j.segments[i].isOld; i++ { // the last one is never old
		j.markOld(&j.segments[i])
	}
}

// partitionOf returns the index of the partition of a key.
func (j *Journal) partitionOf(key string) int {
	later := j.partitions[2:]
	return 1 + sort.Search(len(later), func(i int) bool { return later[i].from > key })
}

// markOld counts the changes of a segment for their partitions.
func (j *Journal) markOld(s *segment) {
	s.isOld = true
	for i := range s.entries {
		if len(s.changesOf(i)) == 0 {
			j.partitions[0].bytes += entryBytes
		}
	}
	for i := range s.changes {
		c := &s.changes[i]
		c.partition = uint32(j.partitionOf(c.Key))
		j.partitions[c.partition].bytes += c.bytes()
	}
}

// completeSince returns a position since which no change of a key in [from, end) was dropped.
func (j *Journal) completeSince(from, end string) (position uint64) {
	for _, p := range j.partitions[j.partitionOf(from):] {
		if end != "" && p.from >= end {
			break
		}
		position = max(position, p.completeSince)
	}
	return position
}

// truncate enforces the size limit. It frees some more, because it visits all partitions and segments each time.
func (j *Journal) truncate() {
	if j.bytes <= j.bytesMax {
		return
	}
	if len(j.segments[len(j.segments)-1].entries) > 0 {
		j.startSegment() // the last segment is never trimmed or merged
	}
	// The newest half is not divided, or the history of idle users would leave a large write no room at all.
	for i, bytes := len(j.segments)-2, 0; i >= 0 && !j.segments[i].isOld; i-- {
		if bytes += j.segments[i].bytes; bytes > j.bytesMax/2 {
			j.markOld(&j.segments[i])
		}
	}
	for target := j.bytesMax - j.bytesMax/16; j.bytes > target && len(j.segments) > 1; {
		if j.bytesAbove(0) > 0 {
			j.trimPartitions(sort.Search(j.bytes, func(limit int) bool { return j.bytesAbove(limit+1) < j.bytes-target }))
		} else { // the old segments only have their sets of instances left
			j.bytes -= j.segments[0].bytes
			j.segments = slices.Delete(j.segments, 0, 1)
		}
	}
}

// bytesAbove returns by how much the partitions exceed a limit for each, in all.
func (j *Journal) bytesAbove(limit int) (bytes int) {
	for i := range j.partitions {
		bytes += max(j.partitions[i].bytes-limit, 0)
	}
	return bytes
}

// trimPartitions drops the oldest changes of each partition, until it has at most limit bytes.
func (j *Journal) trimPartitions(limit int) {
	var large []*partition
	for i := range j.partitions {
		if j.partitions[i].bytes > limit {
			large = append(large, &j.partitions[i])
		}
	}
	slices.SortFunc(large, func(a, b *partition) int { return cmp.Compare(a.oldest, b.oldest) })
	trimmed := 0
	for _, p := range large { // in one pass, which skips the old segments that only small partitions use
		for trimmed = max(trimmed, j.segmentOf(p.oldest)); p.bytes > limit; trimmed++ {
			j.trimSegment(&j.segments[trimmed], j.segments[trimmed+1].firstPosition, limit)
		}
	}
	// A watch cannot use a segment that has lost one of its changes, so a segment must be a small part of the limit.
	j.mergeSegments(trimmed, limit/4)
}

// trimSegment drops the changes of partitions above a limit, and all entries that then have no changes. end is the
// position after the segment.
func (j *Journal) trimSegment(s *segment, end uint64, limit int) {
	free := func(p *partition, bytes int) { p.bytes, s.bytes, j.bytes = p.bytes-bytes, s.bytes-bytes, j.bytes-bytes }
	drop := func(p *partition, bytes int) bool {
		// No watch can use the rest of a partition in a segment, and keeping it would mean packing it again.
		if isIncomplete := p.oldest == s.firstPosition && p.completeSince >= end; p.bytes <= limit && !isIncomplete {
			return false
		}
		p.oldest = s.firstPosition
		p.completeSince = max(p.completeSince, end)
		free(p, bytes)
		return true
	}
	entries, changes, next := 0, 0, uint32(0)
	for _, e := range s.entries {
		if p := &j.partitions[0]; next == e.changesEnd && !drop(p, entryBytes) {
			free(p, entryBytes) // or such entries would outlast the changes, and take half of the journal
		}
		keep := false
		for ; next < e.changesEnd; next++ {
			if c := &s.changes[next]; !drop(&j.partitions[c.partition], c.bytes()) {
				s.changes[changes], keep = *c, true
				changes++
			}
		}
		if e.changesEnd = uint32(changes); keep {
			s.entries[entries] = e
			entries++
		}
	}
	if changes < len(s.changes) {
		s.packedCount = 0 // the others would keep the blocks of the dropped ones
		s.byKey = nil
	}
	s.entries, s.changes = shorten(s.entries, entries), shorten(s.changes, changes)
}

// shorten returns the first n elements, and releases the memory of the others.
func shorten[T any](s []T, n int) []T {
	if 2*n < cap(s) {
		return append([]T(nil), s[:n]...)
	}
	return slices.Delete(s, n, len(s))
}

// mergeSegments merges neighbours among the first n segments, up to a size. Otherwise, the sets of instances in almost
// empty segments would fill the journal. It leaves all of them packed.
func (j *Journal) mergeSegments(n, bytesMax int) {
	mustStart := map[uint64]bool{}
	for _, p := range j.partitions {
		mustStart[p.completeSince] = true
	}
	merged := j.segments[:1]
	for _, s := range j.segments[1:n] {
		last, bytes := &merged[len(merged)-1], s.bytes-s.setBytes()
		fits := len(s.entries) == 0 || last.executedBefore.Epoch == s.executedBefore.Epoch &&
			len(last.entries)+len(s.entries) <= segmentEntries && last.bytes-last.setBytes()+bytes <= bytesMax
		if !fits || mustStart[s.firstPosition] {
			merged = append(merged, s)
			continue
		}
		for _, e := range s.entries {
			e.changesEnd += uint32(len(last.changes))
			last.entries = append(last.entries, e)
		}
		if len(s.changes) > 0 {
			last.changes, last.packedCount = append(last.changes, s.changes...), 0
		}
		last.bytes += bytes
		j.bytes -= s.setBytes()
	}
	for i := range merged {
		merged[i].pack()
	}
	j.segments = slices.Delete(j.segments, len(merged), n)
}
