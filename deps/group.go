package deps

import (
	"cmp"
	"slices"
	"sort"

	"github.com/epaxos/epaxos/epaxos"
)

// accessGroup contains accesses with the same space and mode. A query visits each entry of the index at most once for
// a group, instead of once for each of its accesses.
//
// Invariant: the accesses are sorted, and have no key in common. Only a group with a single access may have an empty
// range or the mode Everything.
type accessGroup []epaxos.Access

// ungroupedAccessesMax is the size up to which it is faster not to sort a footprint, unless it has several ranges.
const ungroupedAccessesMax = 4

func hasSeveralRanges(footprint epaxos.Footprint) bool {
	isRange := func(a epaxos.Access) bool { return a.Range }
	first := slices.IndexFunc(footprint, isRange)
	return first >= 0 && slices.ContainsFunc(footprint[first+1:], isRange)
}

// groupAccesses returns groups that interfere with the same commands as a footprint.
func groupAccesses(footprint epaxos.Footprint) []accessGroup {
	if at := slices.IndexFunc(footprint, func(a epaxos.Access) bool { return a.Mode == epaxos.Everything }); at >= 0 {
		return []accessGroup{{footprint[at]}}
	}
	sorted := slices.Clone(footprint)
	slices.SortFunc(sorted, func(a, b epaxos.Access) int {
		return cmp.Or(cmp.Compare(a.Space, b.Space), cmp.Compare(a.Mode, b.Mode), cmp.Compare(a.Key, b.Key))
	})
	var groups []accessGroup
	for _, access := range sorted {
		switch last := len(groups) - 1; {
		case access.IsEmpty():
		case last < 0 || groups[last][0].Space != access.Space || groups[last][0].Mode != access.Mode:
			groups = append(groups, accessGroup{access})
		default:
			groups[last] = groups[last].add(access)
		}
	}
	return groups
}

// add adds an access that does not begin before the last one. If they overlap, they become one.
func (g accessGroup) add(access epaxos.Access) accessGroup {
	switch last := &g[len(g)-1]; {
	case last.EndsBefore(access.Key):
		return append(g, access)
	case access.Range && (!last.Range || compareEnds(last.End, access.End) < 0):
		last.Range, last.End = true, access.End
	}
	return g
}

// withoutEndingBefore returns the group without the accesses that end before a key.
func (g accessGroup) withoutEndingBefore(key string) accessGroup {
	return g[sort.Search(len(g), func(i int) bool { return !g[i].EndsBefore(key) }):]
}

// overlaps reports whether the group and an entry have a key in common.
func (g accessGroup) overlaps(e *entry) bool {
	g = g.withoutEndingBefore(e.key)
	return len(g) > 0 && e.overlaps(&g[0])
}

// compareEnds compares the ends of two ranges. The empty end is no upper bound.
func compareEnds(a, b string) int {
	if a == "" || b == "" {
		return cmp.Compare(len(b), len(a))
	}
	return cmp.Compare(a, b)
}
