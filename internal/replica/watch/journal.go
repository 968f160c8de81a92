package watch

import (
	"slices"
	"sort"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// Journal contains the last executed instances and their changes. If its size limit is exceeded, it drops the oldest.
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
	marks         []byte // reused by markMatches
}

// segment contains consecutive entries of one epoch. A search starts at the beginning of a segment.
type segment struct {
	executedBefore wire.InstanceSet // executed before the first entry
	firstPosition  uint64           // number of the first entry
	entries        []entry
	changes        []execution.Change // the changes of all entries
	packedCount    int                // number of changes at the beginning that are packed
	byKey          []uint32           // the indexes of the first len(byKey) changes, sorted by their keys
	bytes          int
}

// entry is an executed instance. It must be small, because there is one for each command.
type entry struct {
	slot       epaxos.Slot
	replica    epaxos.ReplicaID
	changesEnd uint32 // end of its changes in segment.changes; they start at the end of the previous entry
}

// search returns the number of entries before a position.
func (s *segment) search(position uint64) int {
	return int(min(max(position, s.firstPosition)-s.firstPosition, uint64(len(s.entries))))
}

// setBytes returns the size of executedBefore.
func (s *segment) setBytes() (bytes int) {
	for i := range s.executedBefore.Columns {
		bytes += runBytes * (2 + len(s.executedBefore.Columns[i].Above))
	}
	return bytes
}

// isFull reports whether the next segment should begin. Many gaps make segments longer, because their sets would
// otherwise displace the changes.
func (s *segment) isFull(bytesMax int) bool {
	count, setBytes := len(s.entries), s.setBytes()
	return count >= segmentEntries && count*entryBytes >= setBytes || count > 0 && s.bytes-setBytes >= bytesMax
}

// instanceOf returns the ID of an entry.
func (s *segment) instanceOf(i int) epaxos.InstanceID {
	return epaxos.InstanceID{Epoch: s.executedBefore.Epoch, Replica: s.entries[i].replica, Slot: s.entries[i].slot}
}

// changesBefore returns the number of changes in the first n entries.
func (s *segment) changesBefore(n int) int {
	if n == 0 {
		return 0
	}
	return int(s.entries[n-1].changesEnd)
}

// changesOf returns the changes of an entry.
func (s *segment) changesOf(i int) []execution.Change {
	return s.changes[s.changesBefore(i):s.entries[i].changesEnd]
}

// pack copies the keys and the small values of the changes that are not packed yet into one block each. Go only frees
// a span of small objects when all of them are garbage, so a separate key could keep a hundred times its size.
func (s *segment) pack() {
	changes, keyBytes, valueBytes := s.changes[s.packedCount:], 0, 0
	for i := range changes {
		keyBytes += len(changes[i].Key)
		if len(changes[i].Value) <= packedValueBytesMax {
			valueBytes += len(changes[i].Value)
		}
	}
	var keys strings.Builder
	keys.Grow(keyBytes)
	values := make([]byte, 0, valueBytes)
	for i := range changes {
		c := &changes[i]
		keys.WriteString(c.Key)
		c.Key = keys.String()[keys.Len()-len(c.Key):]
		if c.Value != nil && len(c.Value) <= packedValueBytesMax {
			values = append(values, c.Value...)
			c.Value = slices.Clip(values[len(values)-len(c.Value):])
		}
	}
	s.packedCount = len(s.changes)
}

const (
	unpackedChangesMax  = 256
	packedValueBytesMax = 32 << 10 // Go gives each larger object its own span

	segmentEntries      = 256
	segmentsPerJournal  = 16  // a segment ends when its entries take 1/16 of the size limit
	entryBytes          = 16  // an entry without changes
	changeOverheadBytes = 120 // overhead of a change, including its entry
	runBytes            = 16
)

func newJournal(bytesMax int) Journal {
	j := Journal{bytesMax: bytesMax, tokenBytesMax: TokenBytesMax, nextPosition: 1}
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

// startSegment starts a segment.
func (j *Journal) startSegment() {
	s := segment{executedBefore: j.executed.Clone(), firstPosition: j.nextPosition}
	if last := len(j.segments) - 1; last >= 0 { // the new segment probably grows as large as the last one
		j.segments[last].pack()
		s.entries = make([]entry, 0, len(j.segments[last].entries))
		s.changes = make([]execution.Change, 0, len(j.segments[last].changes))
	}
	s.bytes = s.setBytes()
	j.bytes += s.bytes
	j.segments = append(j.segments, s)
}

// add appends an executed instance. It returns false if the instance is already in the journal.
func (j *Journal) add(replica epaxos.ReplicaID, slot epaxos.Slot, changes []execution.Change) bool {
	s := &j.segments[len(j.segments)-1]
	if s.isFull(j.bytesMax / segmentsPerJournal) {
		j.startSegment()
		s = &j.segments[len(j.segments)-1]
	}
	if !j.executed.Add(replica, slot) {
		return false
	}
	bytes := 0
	if len(changes) == 0 {
		bytes = entryBytes
	}
	for i := range changes {
		bytes += changeOverheadBytes + changes[i].Size()
	}
	s.changes = append(s.changes, changes...)
	if len(s.changes)-s.packedCount > unpackedChangesMax {
		s.pack()
	}
	s.entries = append(s.entries, entry{slot, replica, uint32(len(s.changes))})
	s.bytes += bytes
	j.bytes += bytes
	j.nextPosition++
	j.truncate()
	return true
}

// truncate enforces the size limit.
func (j *Journal) truncate() {
	if j.segments[len(j.segments)-1].bytes > j.bytesMax {
		j.startSegment() // the last segment is never dropped
	}
	for j.bytes > j.bytesMax && len(j.segments) > 1 {
		j.bytes -= j.segments[0].bytes
		j.segments[0] = segment{}
		j.segments = j.segments[1:]
	}
}

// locate returns the position at which to start a search for instances that are not in a set. It returns false if some
// of them precede the journal. We can use a binary search, because the instances that were executed before a segment
// are a subset of those before the next one.
func (j *Journal) locate(delivered *wire.InstanceSet) (position uint64, ok bool) {
	beyond := sort.Search(len(j.segments), func(i int) bool { return !delivered.Covers(&j.segments[i].executedBefore) })
	if beyond == 0 {
		return 0, false
	}
	return j.segments[beyond-1].firstPosition, true
}

// skipDelivered returns the position of the first entry in [from, to) that is not in a set, or else to.
func (j *Journal) skipDelivered(from, to uint64, delivered *wire.InstanceSet) uint64 {
	first := to
	j.visit(from, to, func(position uint64, id epaxos.InstanceID, _ []execution.Change) bool {
		if !delivered.Has(id) {
			first = position
		}
		return first == to
	})
	return first
}

// segmentOf returns the index of the segment that contains a position. For the end of the journal it is the last
// segment.
func (j *Journal) segmentOf(position uint64) int {
	return sort.Search(len(j.segments), func(i int) bool { return j.segments[i].firstPosition > position }) - 1
}

// executedBefore returns a new set of the instances that were executed before a position.
func (j *Journal) executedBefore(position uint64) wire.InstanceSet {
	if position >= j.nextPosition {
		return j.executed.Clone()
	}
	s := &j.segments[j.segmentOf(position)]
	set := s.executedBefore.Clone()
	for i := range s.search(position) {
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
		for k := s.search(from); k < len(s.entries); k++ {
			if position := s.firstPosition + uint64(k); position >= to || !f(position, s.instanceOf(k), s.changesOf(k)) {
				return
			}
		}
	}
}
