package diskstore

import (
	"hash/maphash"
	"math/bits"
)

// gap is a range [from, to) without keys. If to is empty, there is no upper bound.
type gap struct {
	from, to string
	gapWeights
}

// gapWeights estimates how much a gap is worth.
type gapWeights struct {
	// weight is the logarithm of the entries that the gap saves a scan, see newGap. We do not know how they are divided
	// between the parts of a split gap, so both keep its weight until there are too many parts.
	weight int
	// settledWeight replaces weight then. It assumes that each split has divided the entries evenly.
	settledWeight int
}

func (w *gapWeights) raiseTo(other gapWeights) {
	w.weight, w.settledWeight = max(w.weight, other.weight), max(w.settledWeight, other.settledWeight)
}

const (
	// gapsBytesMax limits the memory for a gapSet. Each gap takes gapBytes and its bounds.
	gapsBytesMax = 2 << 20
	gapBytes     = 112
	// ownGapsBytesMax is the limit for Store.ownGaps. It has room for all that one request to kv.Machine can find.
	ownGapsBytesMax = 16 << 20
	// snapshotGapsBytesMax is the limit for snapshot.gaps.
	snapshotGapsBytesMax = 2 * gapsBytesMax
	// preparedGapsBytesMax is the limit for snapshot.preparedGaps.
	preparedGapsBytesMax = 10 << 10
	// shrunkGapsBytesMax is what Store.ShrinkCaches keeps.
	shrunkGapsBytesMax = 64 << 10
	// agingGroups is the number of groups after which savings count half, because compactions remove deleted keys.
	agingGroups = 1024
)

// newGap returns a gap in which a scan of a group has skipped some entries. Later gaps weigh more,
// which has the same effect as reducing the weights of all earlier ones.
func newGap(from, to string, skipped int, group uint64) gap {
	weight := bits.Len(uint(skipped)) + int(group/agingGroups)
	return gap{from, to, gapWeights{weight, weight}}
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
	left, right    *gapSet // the gaps before and after this one; their priorities are not higher
	priority       uint64
	totalBytes     int        // of all gaps in the set
	lowestRank     int        // of all gaps in the set
	highestWeights gapWeights // of all gaps in the set
	unsettledBytes int        // of the gaps whose two weights differ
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
	root.totalBytes, root.lowestRank, root.highestWeights = s.bytes(), s.rank(), s.gapWeights
	if s.weight != s.settledWeight {
		root.unsettledBytes = s.bytes()
	}
	for _, child := range [...]*gapSet{left, right} {
		if child != nil {
			root.totalBytes, root.lowestRank = root.totalBytes+child.totalBytes, min(root.lowestRank, child.lowestRank)
			root.highestWeights.raiseTo(child.highestWeights)
			root.unsettledBytes += child.unsettledBytes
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

func (s *gapSet) visitAll(f func(gap)) {
	if s != nil {
		s.left.visitAll(f)
		f(s.gap)
		s.right.visitAll(f)
	}
}

// visitWithin calls f for the parts of the gaps that are in [from, to), ascending, until it returns false. It reports
// whether it has visited all. to must not be empty.
func (s *gapSet) visitWithin(from, to string, f func(gap) bool) bool {
	if s == nil {
		return true
	}
	part := gap{max(s.from, from), to, s.gapWeights}
	if !s.reaches(to) {
		part.to = s.to
	}
	return (s.from <= from || s.left.visitWithin(from, to, f)) &&
		(part.from >= part.to || f(part)) &&
		(s.reaches(to) || s.right.visitWithin(from, to, f))
}

// add returns the set with another gap, joined with those that it touches. Weights are not added up, because many scans
// may have found the same gap.
func (s *gapSet) add(g gap) *gapSet {
	if g.to != "" && g.from >= g.to {
		return s
	}
	if first := floor(s, g.from); first != nil && first.reaches(g.from) {
		g.from = first.from
		g.raiseTo(first.gapWeights)
	}
	var rest *gapSet
	covered := s.after(g.from)
	if g.to != "" {
		covered, rest = covered.before(g.to), s.after(g.to)
		if last := floor(s, g.to); last != nil && last.reaches(g.to) {
			g.to = last.to
			g.raiseTo(last.gapWeights)
		}
	}
	if covered != nil {
		g.raiseTo(covered.highestWeights)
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

// splitAt returns the set without a key.
func (s *gapSet) splitAt(key string) *gapSet {
	g := floor(s, key)
	if g == nil || g.to != "" && g.to <= key {
		return s
	}
	weights := gapWeights{g.weight, g.settledWeight - 1}
	parts := singleGap(gap{key + "\x00", g.to, weights})
	if g.from < key {
		parts = singleGap(gap{g.from, key, weights}).concat(parts)
	}
	return s.before(g.from).concat(parts).concat(s.after(g.from)).trim(gapsBytesMax)
}

// trim drops the gaps of the lowest ranks until the set fits into bytesMax. Scans find them again if necessary.
//
// If weights were settled at each split, a few puts could drop the longest gap. If they never were, its parts could
// displace all other gaps. As it is, each repetition of a long scan takes more than a hundred puts.
func (s *gapSet) trim(bytesMax int) *gapSet {
	for s != nil && s.totalBytes > bytesMax {
		if s.unsettledBytes > bytesMax/2 {
			s = s.settle()
		}
		s = s.dropLowest()
	}
	return s
}

// settle returns the set with each weight reduced to its settledWeight.
func (s *gapSet) settle() *gapSet {
	if s == nil || s.unsettledBytes == 0 {
		return s
	}
	root := *s
	root.weight = root.settledWeight
	return root.withChildren(s.left.settle(), s.right.settle())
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
