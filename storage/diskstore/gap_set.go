package diskstore

import (
	"hash/maphash"
	"math/bits"
)

// gap is a range [from, to) without keys. If to is empty, there is no upper bound.
type gap struct {
	from, to string
	weight   int // the logarithm of the entries that it saves a scan, see gapWeight
}

const (
	// gapsBytesMax limits the memory for a gapSet. Each gap takes gapBytes and its bounds.
	gapsBytesMax = 2 << 20
	gapBytes     = 96
	// ownGapsBytesMax is the limit for Store.ownGaps. It has room for all that one request to kv.Machine can find.
	ownGapsBytesMax = 16 << 20
	// agingGroups is the number of groups after which savings count half, because compactions remove deleted keys.
	agingGroups = 1024
)

// gapWeight returns the weight of a gap in which a scan of a group has skipped some entries. Later gaps weigh more,
// which has the same effect as reducing the weights of all earlier ones.
func gapWeight(skipped int, group uint64) int {
	return bits.Len(uint(skipped)) + int(group/agingGroups)
}

func (g gap) bytes() int { return gapBytes + len(g.from) + len(g.to) }

// rank is the logarithm of what a gap saves for each of its bytes.
func (g gap) rank() int { return g.weight - bits.Len(uint(g.bytes())) }

// reaches reports whether a gap ends at or after a key.
func (g gap) reaches(key string) bool { return g.to == "" || g.to >= key }

// gapSet is an immutable set of disjoint gaps. Nil is the empty set. A change takes logarithmic time, and returns a set
// that shares most of its memory with this one. It is a treap (Seidel and Aragon, Algorithmica, 1996).
//
// If there are too many gaps, it keeps those of the highest ranks, so that short runs of deleted keys do not
// displace long ones.
type gapSet struct {
	gap
	left, right   *gapSet // the gaps before and after this one; their priorities are not higher
	priority      uint64
	totalBytes    int // of all gaps in the set
	lowestRank    int // of all gaps in the set
	highestWeight int // of all gaps in the set
}

// gapSeed is secret, so that users cannot choose keys that unbalance a gapSet.
var gapSeed = maphash.MakeSeed()

// singleGap returns a set with one gap, or the empty set if the gap is empty.
func singleGap(g gap) *gapSet {
	if g.to != "" && g.from >= g.to {
		return nil
	}
	root := gapSet{gap: g, priority: maphash.String(gapSeed, g.from)}
	return root.withChildren(nil, nil)
}

// withChildren returns a copy of the root with other children.
func (s *gapSet) withChildren(left, right *gapSet) *gapSet {
	root := &gapSet{gap: s.gap, left: left, right: right, priority: s.priority}
	root.totalBytes, root.lowestRank, root.highestWeight = s.bytes(), s.rank(), s.weight
	for _, child := range [...]*gapSet{left, right} {
		if child != nil {
			root.totalBytes, root.lowestRank = root.totalBytes+child.totalBytes, min(root.lowestRank, child.lowestRank)
			root.highestWeight = max(root.highestWeight, child.highestWeight)
		}
	}
	return root
}

// concat returns the union with a set whose gaps all come later.
func (s *gapSet) concat(later *gapSet) *gapSet {
	switch {
	case s == nil:
		return later
	case later == nil:
		return s
	case s.priority >= later.priority:
		return s.withChildren(s.left, s.right.concat(later))
	default:
		return later.withChildren(s.concat(later.left), later.right)
	}
}

// before returns the gaps that begin before a key.
func (s *gapSet) before(key string) *gapSet {
	switch {
	case s == nil:
		return nil
	case s.from < key:
		return s.withChildren(s.left, s.right.before(key))
	default:
		return s.left.before(key)
	}
}

// after returns the gaps that begin after a key.
func (s *gapSet) after(key string) *gapSet {
	switch {
	case s == nil:
		return nil
	case s.from > key:
		return s.withChildren(s.left.after(key), s.right)
	default:
		return s.right.after(key)
	}
}

// floor returns the last gap that begins at or before a key, or nil.
func floor[K string | []byte](s *gapSet, key K) (last *gap) {
	for s != nil {
		if s.from <= string(key) {
			last, s = &s.gap, s.right
		} else {
			s = s.left
		}
	}
	return last
}

// skip returns the first possible key at or after pos that is not in a gap. If ended is true, no key follows.
func (s *gapSet) skip(pos []byte) (next []byte, ended bool) {
	switch g := floor(s, pos); {
	case g == nil || g.to != "" && g.to <= string(pos):
		return pos, false
	case g.to == "":
		return nil, true
	default:
		return []byte(g.to), false
	}
}

// add returns the set with another gap, joined with those that it touches. Weights are not added up, because many scans
// may have found the same gap.
func (s *gapSet) add(g gap) *gapSet {
	if g.to != "" && g.from >= g.to {
		return s
	}
	if first := floor(s, g.from); first != nil && first.reaches(g.from) {
		g.from, g.weight = first.from, max(g.weight, first.weight)
	}
	var rest *gapSet
	covered := s.after(g.from)
	if g.to != "" {
		covered, rest = covered.before(g.to), s.after(g.to)
		if last := floor(s, g.to); last != nil && last.reaches(g.to) {
			g.to, g.weight = last.to, max(g.weight, last.weight)
		}
	}
	if covered != nil {
		g.weight = max(g.weight, covered.highestWeight)
	}
	return s.before(g.from).concat(singleGap(g)).concat(rest)
}

// addAll adds gaps, and keeps the set within bytesMax.
func (s *gapSet) addAll(gaps []gap, bytesMax int) *gapSet {
	for _, g := range gaps {
		s = s.add(g).trim(bytesMax)
	}
	return s
}

// splitAt returns the set without a key. Each part of its gap gets half of the saving.
func (s *gapSet) splitAt(key string) *gapSet {
	g := floor(s, key)
	if g == nil || g.to != "" && g.to <= key {
		return s
	}
	parts := singleGap(gap{key + "\x00", g.to, g.weight - 1})
	if g.from < key {
		parts = singleGap(gap{g.from, key, g.weight - 1}).concat(parts)
	}
	return s.before(g.from).concat(parts).concat(s.after(g.from)).trim(gapsBytesMax)
}

// trim drops the gaps of the lowest ranks until the set fits into bytesMax. Scans find them again if necessary.
func (s *gapSet) trim(bytesMax int) *gapSet {
	for s != nil && s.totalBytes > bytesMax {
		s = s.dropLowest()
	}
	return s
}

func (s *gapSet) dropLowest() *gapSet {
	switch {
	case s.right != nil && s.right.lowestRank == s.lowestRank:
		return s.withChildren(s.left, s.right.dropLowest())
	case s.rank() == s.lowestRank:
		return s.left.concat(s.right)
	default:
		return s.withChildren(s.left.dropLowest(), s.right)
	}
}
