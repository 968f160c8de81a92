package watch

import (
	"slices"
	"sort"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// The newest changes stay in memory, in the order of execution, so that most polls need no disk. Replicas execute in
// different orders, so a client cannot name a position in this list. It names the set of instances that it has
// received. To find where it must continue, the list is cut into segments, and each has the set of instances before it.

// Recent contains the last executed instances and their changes. If its size limit is exceeded, it drops the oldest.
//
// Invariant: there is at least one segment. Each segment starts where the previous one ends, and contains the set of
// instances that were executed before it.
type Recent struct {
	bytesMax         int
	tokenBytesMax    int
	executed         wire.InstanceSet
	segments         []segment
	bytes            int
	nextPosition     uint64 // number of the next entry
	matchMarksBuffer []byte // reused by markMatches
}

// segment contains consecutive entries of one epoch. A search starts at the beginning of a segment.
type segment struct {
	executedBefore wire.InstanceSet // executed before the first entry
	firstPosition  uint64           // number of the first entry
	entries        []entry
	changes        []execution.Change // the changes of all entries
	packedCount    int                // number of changes at the beginning that are packed
	indexesByKey   []uint32           // the indexes of the first len(indexesByKey) changes, sorted by their keys
	bytes          int
}

// entry is an executed instance. It must be small, because there is one for each command.
type entry struct {
	slot       epaxos.Slot
	replica    epaxos.ReplicaID
	changesEnd uint32 // end of its changes in segment.changes; they start at the end of the previous entry
}

// entriesBefore returns the number of entries before a position.
func (s *segment) entriesBefore(position uint64) int {
	return int(min(max(position, s.firstPosition)-s.firstPosition, uint64(len(s.entries))))
}

// executedBeforeBytes returns the size of executedBefore.
func (s *segment) executedBeforeBytes() (bytes int) {
	for i := range s.executedBefore.Columns {
		bytes += slotRunBytes * (2 + len(s.executedBefore.Columns[i].Above))
	}
	return bytes
}

// isFull reports whether the next segment should begin. If executedBefore is large because it has many gaps, the
// segment gets more entries. Otherwise, these sets would take the memory that is meant for changes.
func (s *segment) isFull(bytesMax int) bool {
	count, setBytes := len(s.entries), s.executedBeforeBytes()
	hasEnoughEntries := count >= segmentEntriesMin && count*entryBytes >= setBytes
	hasEnoughBytes := count > 0 && s.bytes-setBytes >= bytesMax
	return hasEnoughEntries || hasEnoughBytes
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
	changes := s.changes[s.packedCount:]
	keyBytes, valueBytes := 0, 0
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

	segmentEntriesMin   = 256
	segmentCount        = 16  // a segment ends when its entries take 1/16 of the size limit
	entryBytes          = 16  // an entry without changes
	changeOverheadBytes = 120 // overhead of a change, including its entry
	slotRunBytes        = 16
)

func newRecent(bytesMax int) Recent {
	r := Recent{bytesMax: bytesMax, tokenBytesMax: TokenBytesMax, nextPosition: 1}
	r.startSegment()
	return r
}

// restart clears the recent changes, and sets the instances that have already been executed.
func (r *Recent) restart(executed wire.InstanceSet) {
	r.segments = nil
	r.bytes = 0
	r.executed = executed
	r.startSegment()
}

// beginEpoch starts the next epoch, in which nothing has been executed yet.
func (r *Recent) beginEpoch(epoch epaxos.Epoch) {
	r.executed = wire.InstanceSet{Epoch: epoch}
	r.startSegment()
	r.truncate()
}

// startSegment starts a segment.
func (r *Recent) startSegment() {
	s := segment{executedBefore: r.executed.Clone(), firstPosition: r.nextPosition}
	if last := len(r.segments) - 1; last >= 0 { // the new segment probably grows as large as the last one
		r.segments[last].pack()
		s.entries = make([]entry, 0, len(r.segments[last].entries))
		s.changes = make([]execution.Change, 0, len(r.segments[last].changes))
	}
	s.bytes = s.executedBeforeBytes()
	r.bytes += s.bytes
	r.segments = append(r.segments, s)
}

// add appends an executed instance. It returns false if the instance is already in the recent changes.
func (r *Recent) add(replica epaxos.ReplicaID, slot epaxos.Slot, changes []execution.Change) bool {
	s := &r.segments[len(r.segments)-1]
	if s.isFull(r.bytesMax / segmentCount) {
		r.startSegment()
		s = &r.segments[len(r.segments)-1]
	}
	if !r.executed.Add(replica, slot) {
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
	r.bytes += bytes
	r.nextPosition++
	r.truncate()
	return true
}

// truncate enforces the size limit.
func (r *Recent) truncate() {
	if r.segments[len(r.segments)-1].bytes > r.bytesMax {
		r.startSegment() // the last segment is never dropped
	}
	for r.bytes > r.bytesMax && len(r.segments) > 1 {
		r.bytes -= r.segments[0].bytes
		r.segments[0] = segment{}
		r.segments = r.segments[1:]
	}
}

// searchStartFor returns the position at which to start a search for instances that are not in a set. It returns false
// if some of them precede the recent changes. We can use a binary search, because the instances that were executed
// before a segment are a subset of those before the next one.
func (r *Recent) searchStartFor(delivered *wire.InstanceSet) (position uint64, ok bool) {
	beyond := sort.Search(len(r.segments), func(i int) bool { return !delivered.Covers(&r.segments[i].executedBefore) })
	if beyond == 0 {
		return 0, false
	}
	return r.segments[beyond-1].firstPosition, true
}

// skipDelivered returns the position of the first entry in [from, to) that is not in a set, or else to.
func (r *Recent) skipDelivered(from, to uint64, delivered *wire.InstanceSet) uint64 {
	first := to
	r.visit(from, to, func(position uint64, id epaxos.InstanceID, _ []execution.Change) bool {
		if !delivered.Has(id) {
			first = position
		}
		return first == to
	})
	return first
}

// segmentOf returns the index of the segment that contains a position. For the end of the recent changes it is the last
// segment.
func (r *Recent) segmentOf(position uint64) int {
	return sort.Search(len(r.segments), func(i int) bool { return r.segments[i].firstPosition > position }) - 1
}

// executedBefore returns a new set of the instances that were executed before a position.
func (r *Recent) executedBefore(position uint64) wire.InstanceSet {
	if position >= r.nextPosition {
		return r.executed.Clone()
	}
	s := &r.segments[r.segmentOf(position)]
	set := s.executedBefore.Clone()
	for i := range s.entriesBefore(position) {
		set.Add(s.entries[i].replica, s.entries[i].slot)
	}
	return set
}

// entryVisitor is called for each entry. It returns false to stop.
type entryVisitor func(position uint64, id epaxos.InstanceID, changes []execution.Change) bool

// visit calls f for the entries in [from, to).
func (r *Recent) visit(from, to uint64, f entryVisitor) {
	for i := r.segmentOf(from); i < len(r.segments); i++ {
		s := &r.segments[i]
		for k := s.entriesBefore(from); k < len(s.entries); k++ {
			if position := s.firstPosition + uint64(k); position >= to || !f(position, s.instanceOf(k), s.changesOf(k)) {
				return
			}
		}
	}
}
