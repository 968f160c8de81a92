package watch

import (
	"sort"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// Journal contains the last executed instances and their changes. If its size limit is exceeded, the oldest ones are
// dropped.
//
// Invariant: there is at least one segment. Each segment starts where the previous one ends, and contains the set of
// instances that were executed before it.
type Journal struct {
	bytesMax      int
	tokenBytesMax int
	executed      wire.InstanceSet
	segments      []segment
	bytes         int
	nextPosition  uint64 // number of the next entry
}

// segment contains consecutive entries of one epoch. Segments are always dropped as a whole, and a search starts at the
// beginning of a segment.
type segment struct {
	executedBefore wire.InstanceSet // executed before the first entry
	firstPosition  uint64           // number of the first entry
	entries        []entry
	changes        []execution.Change // the changes of all entries
	bytes          int
}

// entry is an executed instance. It must be small, because there is one for each command.
type entry struct {
	slot       epaxos.Slot
	replica    epaxos.ReplicaID
	changesEnd uint32 // end of its changes in segment.changes; they start at the end of the previous entry
}

// changesOf returns the changes of an entry.
func (s *segment) changesOf(i int) []execution.Change {
	begin := uint32(0)
	if i > 0 {
		begin = s.entries[i-1].changesEnd
	}
	return s.changes[begin:s.entries[i].changesEnd]
}

const (
	segmentEntriesMax   = 256
	segmentsPerJournal  = 16 // a segment with several entries takes at most 1/16 of the size limit
	entryBytes          = 24
	changeOverheadBytes = 96 // overhead of a change
	runBytes            = 16
)

func newJournal(bytesMax int) Journal {
	j := Journal{bytesMax: bytesMax, tokenBytesMax: tokenBytesMax, nextPosition: 1}
	j.startSegment()
	return j
}

// restart clears the journal, and sets the instances that have already been executed.
func (j *Journal) restart(executed wire.InstanceSet) {
	j.segments, j.bytes, j.executed = nil, 0, executed
	j.startSegment()
}

// beginEpoch starts the next epoch, in which nothing has been executed yet.
func (j *Journal) beginEpoch(epoch epaxos.Epoch) {
	j.executed = wire.InstanceSet{Epoch: epoch}
	j.startSegment()
	j.truncate()
}

// startSegment starts a segment. It must be kept even if it stays empty, because it is the start position for clients
// that have received all changes up to an epoch.
func (j *Journal) startSegment() {
	s := segment{executedBefore: j.executed.Clone(), firstPosition: j.nextPosition}
	if last := len(j.segments) - 1; last >= 0 { // the new segment probably grows as large as the last one
		s.entries = make([]entry, 0, len(j.segments[last].entries))
		s.changes = make([]execution.Change, 0, len(j.segments[last].changes))
	}
	for i := range s.executedBefore.Columns {
		s.bytes += runBytes * (2 + len(s.executedBefore.Columns[i].Above))
	}
	j.bytes += s.bytes
	j.segments = append(j.segments, s)
}

// add appends an executed instance. It returns false if the instance is already in the journal.
func (j *Journal) add(replica epaxos.ReplicaID, slot epaxos.Slot, changes []execution.Change) bool {
	s := &j.segments[len(j.segments)-1]
	if len(s.entries) >= segmentEntriesMax || s.bytes >= j.bytesMax/segmentsPerJournal && len(s.entries) > 0 {
		j.startSegment()
		s = &j.segments[len(j.segments)-1]
	}
	if !j.executed.Add(replica, slot) {
		return false
	}
	bytes := entryBytes
	for i := range changes {
		bytes += changeOverheadBytes + changes[i].Size()
	}
	s.changes = append(s.changes, changes...)

	s.entries = append(s.entries, entry{slot: slot, replica: replica, changesEnd: uint32(len(s.changes))})
	s.bytes += bytes
	j.bytes += bytes
	j.nextPosition++
	j.truncate()
	return true
}

// truncate drops the oldest segments until the limit is no longer exceeded.
func (j *Journal) truncate() {
	for j.bytes > j.bytesMax {
		if len(j.segments) == 1 {
			if len(j.segments[0].entries) == 0 {
				return
			}
			j.startSegment()
		}
		j.bytes -= j.segments[0].bytes
		j.segments[0] = segment{}
		j.segments = j.segments[1:]
	}
}

// locate returns the position at which to start a search for instances that are not in a set. It returns false if some
// of them may have been dropped. We can use a binary search, because the instances that were executed before a segment
// are a subset of those before the next one.
func (j *Journal) locate(delivered *wire.InstanceSet) (position uint64, ok bool) {
	beyond := sort.Search(len(j.segments), func(i int) bool { return !delivered.Covers(&j.segments[i].executedBefore) })
	if beyond == 0 {
		return 0, false
	}
	return j.segments[beyond-1].firstPosition, true
}

// contains reports whether a position is still in the journal, or at its end.
func (j *Journal) contains(position uint64) bool { return position >= j.segments[0].firstPosition }

// segmentOf returns the index of the segment that contains a position. For the end of the journal it is the last
// segment.
func (j *Journal) segmentOf(position uint64) int {
	return sort.Search(len(j.segments), func(i int) bool { return j.segments[i].firstPosition > position }) - 1
}

// executedBefore returns a new set of all instances that were executed before a position.
func (j *Journal) executedBefore(position uint64) wire.InstanceSet {
	if position >= j.nextPosition {
		return j.executed.Clone()
	}
	s := &j.segments[j.segmentOf(position)]
	set := s.executedBefore.Clone()
	for i := range position - s.firstPosition {
		set.Add(s.entries[i].replica, s.entries[i].slot)
	}
	return set
}

// entryVisitor is called for each entry. It returns false to stop.
type entryVisitor func(position uint64, id epaxos.InstanceID, changes []execution.Change) bool

// visit calls f for the entries in [from, to).
func (j *Journal) visit(from, to uint64, f entryVisitor) {
	for i := j.segmentOf(from); i < len(j.segments); i++ {
		s := &j.segments[i]
		for k := max(from, s.firstPosition) - s.firstPosition; k < uint64(len(s.entries)); k++ {
			if s.firstPosition+k >= to {
				return
			}
			e := &s.entries[k]
			id := epaxos.InstanceID{Epoch: s.executedBefore.Epoch, Replica: e.replica, Slot: e.slot}
			if !f(s.firstPosition+k, id, s.changesOf(int(k))) {
				return
			}
		}
	}
}
