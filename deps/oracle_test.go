package deps

import (
	"cmp"
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
)

// oracle is a simple and obviously correct index: a list of everything that has been inserted.
type oracle struct {
	inserted []oracleEntry
}

type oracleEntry struct {
	epaxos.ColumnSlot
	footprint epaxos.Footprint
}

func (o *oracle) Insert(column int, slot epaxos.Slot, footprint epaxos.Footprint) {
	o.inserted = append(o.inserted, oracleEntry{epaxos.ColumnSlot{Column: column, Slot: slot}, footprint})
}

func (o *oracle) Raise(footprint epaxos.Footprint, into epaxos.Dependencies) {
	for _, i := range o.inserted {
		if i.footprint.Interferes(footprint) {
			into[i.Column] = max(into[i.Column], i.Slot)
		}
	}
}

func (o *oracle) Above(footprint epaxos.Footprint, floor epaxos.Dependencies) []epaxos.ColumnSlot {
	var found []epaxos.ColumnSlot
	for _, i := range o.inserted {
		if i.footprint.Interferes(footprint) && !floor.Covers(i.Column, i.Slot) {
			found = append(found, i.ColumnSlot)
		}
	}
	slices.SortFunc(found, func(a, b epaxos.ColumnSlot) int {
		return cmp.Or(cmp.Compare(a.Column, b.Column), cmp.Compare(a.Slot, b.Slot))
	})
	return slices.Compact(found)
}

const testColumns = 3

// footprintGenerator creates random footprints with few keys, so that many of them interfere.
type footprintGenerator struct {
	keyCount   int
	withRanges bool
}

func (g footprintGenerator) access(t *rapid.T) epaxos.Access {
	a := epaxos.Access{
		Mode:  rapid.SampledFrom([]epaxos.Mode{epaxos.Read, epaxos.Write, epaxos.Add}).Draw(t, "mode"),
		Space: rapid.SampledFrom([]epaxos.Space{epaxos.SpaceState, epaxos.SpaceSession}).Draw(t, "space"),
		Key:   g.key(t),
	}
	if g.withRanges && rapid.IntRange(0, 3).Draw(t, "range") == 0 {
		a.Range, a.End = true, g.key(t)
	}
	if g.withRanges && rapid.IntRange(0, 30).Draw(t, "everything") == 0 {
		a = epaxos.Access{Mode: epaxos.Everything}
	}
	return a
}

// key draws a key. The empty string is the first key, or no upper bound as the end of a range.
func (g footprintGenerator) key(t *rapid.T) string {
	n := rapid.IntRange(0, g.keyCount).Draw(t, "key")
	if n == 0 {
		return ""
	}
	return fmt.Sprintf("%04d", n)
}

func (g footprintGenerator) footprint(t *rapid.T) epaxos.Footprint {
	return rapid.SliceOfN(rapid.Custom(g.access), 0, 2*ungroupedAccessesMax).Draw(t, "footprint")
}

func drawVector(t *rapid.T, highest int) epaxos.Dependencies {
	vector := make(epaxos.Dependencies, testColumns)
	for i := range vector {
		vector[i] = epaxos.Slot(rapid.IntRange(0, highest).Draw(t, "slot"))
	}
	return vector
}

// TestIndexAgreesWithTheOracle compares Raise and Above with the oracle, using random instances in random order and
// with duplicates.
func TestIndexAgreesWithTheOracle(t *testing.T) {
	for _, g := range []footprintGenerator{{keyCount: 4}, {keyCount: 4, withRanges: true}, {keyCount: 40, withRanges: true}} {
		t.Run(fmt.Sprintf("keys=%d ranges=%t", g.keyCount, g.withRanges), func(t *testing.T) {
			rapid.Check(t, func(t *rapid.T) { checkAgainstOracle(t, g) })
		})
	}
}

func checkAgainstOracle(t *rapid.T, g footprintGenerator) {
	index, reference := New(testColumns), &oracle{}
	footprints := make(map[epaxos.ColumnSlot]epaxos.Footprint)
	for range rapid.IntRange(1, 60).Draw(t, "steps") {
		if rapid.IntRange(0, 2).Draw(t, "act") > 0 {
			p := epaxos.ColumnSlot{
				Column: rapid.IntRange(0, testColumns-1).Draw(t, "column"),
				Slot:   epaxos.Slot(rapid.IntRange(1, 30).Draw(t, "slot")),
			}
			footprint, known := footprints[p]
			if !known {
				footprint = g.footprint(t)
				footprints[p] = footprint
			}
			index.Insert(p.Column, p.Slot, footprint)
			reference.Insert(p.Column, p.Slot, footprint)
			continue
		}
		compareWithOracle(t, index, reference, g.footprint(t), drawVector(t, 30))
		compareAbove(t, index, reference, g.footprint(t), nil)
	}
}

func compareWithOracle(
	t *rapid.T, index *Index, reference *oracle, footprint epaxos.Footprint, floor epaxos.Dependencies,
) {
	got, want := floor.Clone(), floor.Clone()
	index.Raise(footprint, got)
	reference.Raise(footprint, want)
	if !got.Equal(want) {
		t.Fatalf("violation of visibility: raise %v by %v: got %v, want %v", floor, footprint, got, want)
	}
	compareAbove(t, index, reference, footprint, floor)
}

func compareAbove(t *rapid.T, index *Index, reference *oracle, footprint epaxos.Footprint, floor epaxos.Dependencies) {
	appendAbove, wanted := index.Above(footprint, floor), reference.Above(footprint, floor)
	if !slices.Equal(appendAbove, wanted) {
		t.Fatalf("violation of visibility: above %v of %v: got %.999v, want %.999v", floor, footprint, appendAbove, wanted)
	}
}

// TestTruncateChangesNothingAboveTheFloor checks that the results above the floor are the same as in an index from
// which nothing has been removed.
func TestTruncateChangesNothingAboveTheFloor(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		g := footprintGenerator{keyCount: 12, withRanges: true}
		index, reference := New(testColumns), &oracle{}
		floor := make(epaxos.Dependencies, testColumns)
		next := make([]epaxos.Slot, testColumns)
		for range rapid.IntRange(1, 80).Draw(t, "steps") {
			switch rapid.IntRange(0, 4).Draw(t, "act") {
			case 0:
				for i := range floor {
					floor[i] = max(floor[i], epaxos.Slot(rapid.IntRange(0, int(next[i])).Draw(t, "floor")))
				}
				index.Truncate(floor, rapid.IntRange(0, 600).Draw(t, "entries"))
			case 1:
				compareWithOracle(t, index, reference, g.footprint(t), union(floor, drawVector(t, 30)))
			default:
				column := rapid.IntRange(0, testColumns-1).Draw(t, "column")
				next[column]++
				footprint := g.footprint(t)
				index.Insert(column, next[column], footprint)
				reference.Insert(column, next[column], footprint)
			}
		}
		truncateFully(index, next)
		if n := index.Weight(); n != 0 {
			t.Fatalf("%d keys remain after everything was truncated", n)
		}
	})
}

// truncateFully finishes the current pass through the index and does another one.
func truncateFully(index *Index, floor epaxos.Dependencies) {
	for range 2 {
		for !index.Truncate(floor, 100) {
			continue
		}
	}
}

func union(a, b epaxos.Dependencies) epaxos.Dependencies {
	a = a.Clone()
	a.Raise(b)
	return a
}

// TestManyKeysUnderRanges uses so many keys that chunks are split, filled and emptied.
func TestManyKeysUnderRanges(t *testing.T) {
	const keys = 3 * chunkEntriesMax
	for _, early := range []bool{true, false} {
		t.Run(fmt.Sprintf("ordered from the start=%t", early), func(t *testing.T) {
			index, reference := New(testColumns), &oracle{}
			if early {
				index.Above(epaxos.Footprint{{Mode: epaxos.Read, Range: true}}, nil)
			}
			for i := range 2 * keys { // each key twice, in two modes and columns
				number := i / 2 * 7919 % keys
				footprint := epaxos.Footprint{{Mode: epaxos.Mode(1 + i%3), Key: fmt.Sprintf("%04d", number)}}
				if early && i/2%5 == 0 {
					footprint[0].Range, footprint[0].End = true, fmt.Sprintf("%04d", number+i/2%9)
				}
				index.Insert(i%testColumns, epaxos.Slot(1+i/testColumns), footprint)
				reference.Insert(i%testColumns, epaxos.Slot(1+i/testColumns), footprint)
			}
			floor := epaxos.Dependencies{keys / 5, keys / 6, 0}
			index.Truncate(floor, 10*keys)
			rapid.Check(t, func(t *rapid.T) {
				g := footprintGenerator{keyCount: keys, withRanges: true}
				compareWithOracle(t, index, reference, g.footprint(t), union(floor, drawVector(t, keys/testColumns)))
			})
		})
	}
}
