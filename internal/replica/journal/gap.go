package journal

import (
	"math"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// Finds out when a gap begins (rule H13). The time of the last block before it does not tell: a replica that is behind
// saves old changes late, and can even save new ones before them. But each leader dates its requests in the order of
// its slots. So what is missing of a leader is no older than the last change that we have of it without a hole.

// gapBeginMillis returns a time that no missing change precedes, or 0 if the files have no earlier change. have are the
// instances before the gap, and after those at its end.
func (r *Reader) gapBeginMillis(have, after *wire.InstanceSet) uint64 {
	if r.Files == nil {
		return 0
	}
	s := gapSearch{have: have, withoutHoles: have.Prefixes(), oldestMillis: math.MaxUint64}
	for _, set := range [...]*wire.InstanceSet{have, after, &r.End.Executed} {
		for _, column := range set.Columns {
			s.addIfMissing(column.Replica, after)
		}
	}
	for _, file := range slices.Backward(r.Files.Files()) {
		for b, err := range blocksOf(r.Files, file) {
			if err != nil || b.LineageID != r.LineageID || !have.Covers(&b.After.Executed) {
				break
			}
			s.addBlock(b)
		}
		if !slices.Contains(s.lastMillis, 0) || s.bytes >= scanBytesMax {
			break
		}
	}
	return s.result()
}

// gapSearch looks for the last changes of some leaders.
type gapSearch struct {
	have         *wire.InstanceSet
	withoutHoles wire.InstanceSet
	leaders      []epaxos.ReplicaID // that may have missing instances
	lastMillis   []uint64           // for each of them; 0 until a change is found
	oldestMillis uint64             // of all changes that it has seen
	bytes        int64
}

// addIfMissing adds a leader, unless the gap certainly has none of its instances. A gap that reaches into a later epoch
// does not say whose instances have ended the earlier one.
func (s *gapSearch) addIfMissing(leader epaxos.ReplicaID, after *wire.InstanceSet) {
	isOther := func(c wire.InstanceColumn) bool { return c.Replica != leader }
	own := wire.InstanceSet{Epoch: after.Epoch, Columns: slices.DeleteFunc(slices.Clone(after.Columns), isOther)}
	if !s.have.Covers(&own) && !slices.Contains(s.leaders, leader) {
		s.leaders, s.lastMillis = append(s.leaders, leader), append(s.lastMillis, 0)
	}
}

func (s *gapSearch) addBlock(b *block) {
	s.bytes += blockCostBytes + b.head.length + b.body.length
	entries, _ := b.entries(func([]byte) bool { return true }) // without a damaged block, the gap only begins earlier
	for i := range entries {
		e := &entries[i]
		if e.source.IsUndated || !s.withoutHoles.Has(e.instance) {
			continue
		}
		unixMillis := e.source.UnixMicros / 1000
		s.oldestMillis = min(s.oldestMillis, unixMillis)
		if at := slices.Index(s.leaders, e.instance.Replica); at >= 0 {
			s.lastMillis[at] = max(s.lastMillis[at], unixMillis)
		}
	}
}

// result takes the oldest change for a leader that has none, because that leader has been idle since then.
func (s *gapSearch) result() uint64 {
	switch {
	case s.oldestMillis == math.MaxUint64:
		return 0
	case len(s.leaders) == 0 || slices.Contains(s.lastMillis, 0):
		return s.oldestMillis
	default:
		return slices.Min(s.lastMillis)
	}
}
