package snapshots

import (
	"fmt"
	"slices"
	"sort"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// An older snapshot still has the values of purged keys, so reads that overlap these keys fail (rule H18). We do not
// drop the snapshot, or frequent purges would end every backup and every export of other keys.

// purgedRangesMax limits the separate ranges that one snapshot remembers. Beyond it, they become one of all keys.
const purgedRangesMax = 1 << 14

var errPurged = fmt.Errorf("%w: some of these keys were purged after it, so create a new one", ErrGone)

// aboveAllKeys stands for the end of a range without an upper bound.
var aboveAllKeys = strings.Repeat("\xff", 2*wire.KeyBytesMax)

// rangeSet is a set of keys. Its ranges are sorted, do not overlap, and have upper bounds.
type rangeSet []wire.KeyRange

func bounded(r wire.KeyRange) wire.KeyRange {
	if r.End == "" {
		r.End = aboveAllKeys
	}
	return r
}

// overlapping returns which ranges of the set have a key of r.
func (s rangeSet) overlapping(r wire.KeyRange) (first, end int) {
	first = sort.Search(len(s), func(i int) bool { return s[i].End > r.From })
	end = sort.Search(len(s), func(i int) bool { return s[i].From >= r.End })
	return first, end
}

func (s *rangeSet) add(r wire.KeyRange) {
	r = bounded(r)
	first, end := s.overlapping(r)
	if first < end {
		r = wire.KeyRange{From: min(r.From, (*s)[first].From), End: max(r.End, (*s)[end-1].End)}
	}
	*s = slices.Replace(*s, first, end, r)
	if len(*s) > purgedRangesMax {
		*s = rangeSet{{End: aboveAllKeys}}
	}
}

func (s rangeSet) overlaps(a epaxos.Access) bool {
	r := wire.KeyRange{From: a.Key, End: a.End}
	if !a.Range {
		r.End = a.Key + "\x00"
	}
	first, end := s.overlapping(bounded(r))
	return first < end
}

// NotePurged keeps everybody from reading the keys of some names in the snapshots that exist now.
func (r *Registry) NotePurged(names []wire.PurgedName) {
	for _, list := range [][]snapshot{r.pinnedSnapshots, r.pending} {
		for i := range list {
			for _, name := range names {
				for _, keys := range name.Ranges() {
					list[i].purged.add(keys)
				}
			}
		}
	}
}

// CheckNotPurged returns an error if a read of a pinned snapshot overlaps keys that were purged after it.
func (r *Registry) CheckNotPurged(id epaxos.InstanceID, read epaxos.Footprint) error {
	purged := r.pinnedSnapshots[r.find(id)].purged
	if len(purged) > 0 && slices.ContainsFunc(read, purged.overlaps) {
		return errPurged
	}
	return nil
}
