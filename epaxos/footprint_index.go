package epaxos

import (
	"cmp"
	"slices"
	"sort"
	"strings"
)

// linearSearchMax is the size of a footprint up to which a linear search is faster than a binary one.
const linearSearchMax = 16

// FootprintIndex searches a footprint in logarithmic time for each access, however its keys and ranges overlap. It
// sorts a large footprint once, when a search first needs it. It is not safe for concurrent use.
type FootprintIndex struct {
	footprint Footprint
	// sorted is ordered by compareAccesses, and lacks the accesses that another one of their mode includes. So the ends
	// ascend like the keys, and only the last access that begins before a key can reach it. It is nil until it is needed.
	sorted        []*Access
	hasEverything bool // valid once sorted is set
	lastAllowed   int  // the position in footprint at which Allows has last found a key
}

// Index returns an index of the footprint. It takes constant time.
func (f Footprint) Index() FootprintIndex { return FootprintIndex{footprint: f} }

// Interferes is Footprint.Interferes for repeated comparisons.
func (x *FootprintIndex) Interferes(other *FootprintIndex) bool {
	if len(x.footprint) < len(other.footprint) {
		x, other = other, x
	}
	for i := range other.footprint {
		if x.interferesWith(&other.footprint[i]) {
			return true
		}
	}
	return false
}

func (x *FootprintIndex) interferesWith(a *Access) bool {
	if len(x.footprint) <= linearSearchMax {
		return x.footprint.interferesWith(a)
	}
	x.Build()
	if x.hasEverything || a.Mode == Everything {
		return true
	}
	for mode := Read; mode < Everything; mode++ {
		if !mode.CommutesWith(a.Mode) && x.overlaps(mode, a) {
			return true
		}
	}
	return false
}

// Allows reports whether the footprint lets a command use a key in a mode. Write and Everything allow all modes. Add
// does not allow Read, because replicas execute additions in different orders.
func (x *FootprintIndex) Allows(mode Mode, space Space, key string) bool {
	a := &Access{Space: space, Key: key}
	// Most commands use their keys in the order of their footprint, and need no sorting.
	first := max(0, min(x.lastAllowed, len(x.footprint)-linearSearchMax))
	for i := first; i < min(first+linearSearchMax, len(x.footprint)) && x.sorted == nil; i++ {
		b := &x.footprint[i]
		mayAllow := b.Space == space && (b.Mode == mode || b.Mode == Write)
		if b.Mode == Everything || mayAllow && b.overlaps(a) {
			x.lastAllowed = i
			return true
		}
	}
	if len(x.footprint) <= linearSearchMax {
		return false
	}
	x.Build()
	allowsAllModes := x.hasEverything || x.overlaps(Write, a)
	return allowsAllModes || mode != Write && x.overlaps(mode, a)
}

// overlaps reports whether an access of the given mode has a key in common with a. The index must be built.
func (x *FootprintIndex) overlaps(mode Mode, a *Access) bool {
	after := sort.Search(len(x.sorted), func(i int) bool {
		switch b := x.sorted[i]; {
		case b.Space != a.Space:
			return b.Space > a.Space
		case b.Mode != mode:
			return b.Mode > mode
		default:
			return a.EndsBefore(b.Key)
		}
	})
	if after == 0 {
		return false
	}
	last := x.sorted[after-1]
	return last.Space == a.Space && last.Mode == mode && last.overlaps(a)
}

// Build sorts the footprint now, unless a search has done so.
func (x *FootprintIndex) Build() {
	if x.sorted != nil {
		return
	}
	all := make([]*Access, 0, len(x.footprint))
	for i := range x.footprint {
		switch a := &x.footprint[i]; {
		case a.Mode == Everything:
			x.hasEverything = true
		case !a.IsEmpty():
			all = append(all, a)
		}
	}
	slices.SortFunc(all, compareAccesses)
	var last *Access
	x.sorted = slices.DeleteFunc(all, func(a *Access) bool {
		isOfSameKind := last != nil && last.Space == a.Space && last.Mode == a.Mode
		if isOfSameKind && last.Range && last.includes(a) {
			return true
		}
		last = a
		return false
	})
}

func compareAccesses(a, b *Access) int {
	return cmp.Or(cmp.Compare(a.Space, b.Space), cmp.Compare(a.Mode, b.Mode), strings.Compare(a.Key, b.Key))
}
