package deps

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/verification/longtest"
)

// Each query for a range visits all chunks in it, so a few entries must not keep one each.
func TestSmallChunksAreMerged(t *testing.T) {
	const keys, step = 100 * chunkEntriesMax, chunkEntriesMax / 4
	var entries []*entry
	for i := range keys {
		entries = append(entries, &entry{key: fmt.Sprintf("%06d", i)})
	}
	s := sortedEntries{columnCount: 1, hasOnlySingleKeys: true}
	s.build(entries)
	for i, e := range entries {
		if i%step != 0 {
			s.remove(e)
		}
	}
	require.LessOrEqual(t, len(s.chunks), 1+2*keys/step/chunkPairEntriesMin, "violation of boundedness: too many chunks")
}

// TestManyOverlappingRanges compares an index with several chunks of ranges with the oracle, while it is truncated.
// Most ranges are short, so that the highest slot of a chunk is rarely the answer.
func TestManyOverlappingRanges(t *testing.T) {
	longtest.Slow(t)
	const keys = 100_000
	rapid.Check(t, func(t *rapid.T) {
		random := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
		footprint := func(accesses int) (f epaxos.Footprint) {
			for range accesses {
				first := random.IntN(keys)
				a := epaxos.Access{Mode: epaxos.Mode(1 + random.IntN(3)), Key: fmt.Sprintf("%06d", first)}
				a.Range = random.IntN(4) > 0
				if a.Range && random.IntN(500) > 0 {
					a.End = fmt.Sprintf("%06d", first+random.IntN(1<<(random.IntN(18)*random.IntN(18)/17)+1))
				}
				f = append(f, a)
			}
			return f
		}
		index, reference := New(testColumns), &oracle{}
		floor := make(epaxos.Dependencies, testColumns)
		for step := range 24 {
			for range 4 {
				column, f := random.IntN(testColumns), footprint(16)
				slot := epaxos.Slot(1 + 4*step + random.IntN(20))
				index.Insert(column, slot, f)
				reference.Insert(column, slot, f)
			}
			floor[random.IntN(testColumns)] += epaxos.Slot(random.IntN(8))
			index.Truncate(floor, random.IntN(500))
			compareWithOracle(t, index, reference, footprint(1+random.IntN(2)*random.IntN(12)), floor)
		}
	})
}

// indexWithBroadRanges returns an index with short ranges, between which older ones reach up to the key "b".
func indexWithBroadRanges(ranges int) *Index {
	index := New(1)
	for i := range ranges {
		key := fmt.Sprintf("a/%06d", i)
		if i%64 == 0 {
			index.Insert(0, 1, rangeFootprint(epaxos.Write, key, "b"))
		}
		index.Insert(0, epaxos.Slot(2+i), rangeFootprint(epaxos.Write, key, key+"0"))
	}
	return index
}

// The time for a key must not depend on the ranges before it, even if some of them are broad.
func TestRaiseOnlySearchesTheRanges(t *testing.T) {
	index := indexWithBroadRanges(32 * chunkIntervalsMax)
	s := &index.spaces[0]
	clear(s.sortedRanges.chunks) // so that a visit panics
	chunks := s.rangeSlots[epaxos.Write].chunks
	clear(chunks[:len(chunks)/2-1])
	got := epaxos.Dependencies{0}
	require.NotPanics(t, func() { index.Raise(keyFootprint(epaxos.Read, "a/z"), got) }, "violation of boundedness")
	require.Equal(t, epaxos.Dependencies{1}, got)
}

// TestRangeSlotsAgreeWithAnArray has enough intervals for many chunks, and lets their number grow and shrink.
func TestRangeSlotsAgreeWithAnArray(t *testing.T) {
	const keys = 4000
	type insertion struct {
		access epaxos.Access
		slot   epaxos.Slot
	}
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		draw := func() (a epaxos.Access, from, to int) {
			from = random.IntN(keys)
			to = min(from+1+random.IntN(1<<(random.IntN(13)*random.IntN(13)/12)), keys)
			a = epaxos.Access{Range: true, Key: fmt.Sprintf("%04d", from), End: fmt.Sprintf("%04d", to)}
			if from == 0 {
				a.Key = ""
			}
			if to == keys {
				a.End = ""
			}
			return a, from, to
		}
		var m rangeSlots
		var live []insertion
		var floor epaxos.Slot
		want := make([]epaxos.Slot, keys)
		for step := range epaxos.Slot(4000) {
			a, from, to := draw()
			if slot := step + epaxos.Slot(random.IntN(50)); slot > floor {
				m.insert(&a, slot)
				live = append(live, insertion{a, slot})
				for i := from; i < to; i++ {
					want[i] = max(want[i], slot)
				}
			}
			if random.IntN(500) == 0 {
				floor += (step - floor) * epaxos.Slot(1+random.IntN(10)) / 10
				live = slices.DeleteFunc(live, func(i insertion) bool {
					if i.slot <= floor {
						m.joinAt(i.access.Key, floor)
						m.joinAt(i.access.End, floor)
					}
					return i.slot <= floor
				})
				require.LessOrEqual(t, countIntervals(&m), 2*len(live)+1, "violation of boundedness: intervals are left")
			}
			a, from, to = draw()
			if step%2 == 0 {
				a.Range, to = false, from+1
			}
			require.Equal(t, max(floor, slices.Max(want[from:to])), m.raise(&a, floor), "violation of visibility: seed %d", seed)
		}
	}
}

func countIntervals(m *rangeSlots) (count int) {
	for _, c := range m.chunks {
		count += len(c.intervals)
	}
	return count
}

// While a voter is down, the index can have a million keys.
func TestFirstRangeSortsFewKeys(t *testing.T) {
	index := New(1)
	const keys = unsortedWeightMax / 4
	for i := range keys {
		index.Insert(0, epaxos.Slot(1+i), keyFootprint(epaxos.Write, fmt.Sprintf("%0800d", i*7919%keys)))
	}
	require.True(t, index.spaces[0].hasSortedEntries, "violation of boundedness: the first range must sort all keys")
	got := epaxos.Dependencies{0}
	index.Raise(rangeFootprint(epaxos.Read, "0", "1"), got)
	require.Equal(t, epaxos.Dependencies{keys}, got)
	require.True(t, index.Truncate(got, 2*keys))
	require.False(t, index.spaces[0].hasSortedEntries, "later keys must not pay for the sorting")
	require.Zero(t, index.spaces[0].keysSortWeight)
}

// Each range visits the intervals within it.
func TestOverlappingRangesAreInsertedAsOne(t *testing.T) {
	var footprint epaxos.Footprint
	for i := range 100 {
		footprint = append(footprint, rangeFootprint(epaxos.Write, fmt.Sprint("a", i), fmt.Sprint("b", i))...)
	}
	index := New(1)
	index.Insert(0, 1, footprint)
	require.Equal(t, 3, countIntervals(&index.spaces[0].rangeSlots[epaxos.Write]))
}

func TestTruncateRemovesIntervals(t *testing.T) {
	index := indexWithBroadRanges(2 * shrinkEntriesMin)
	index.Insert(0, 1<<20, rangeFootprint(epaxos.Write, "a/001", "a/002"))
	require.True(t, index.Truncate(epaxos.Dependencies{1<<20 - 1}, 1<<20))
	require.Equal(t, 3, countIntervals(&index.spaces[0].rangeSlots[epaxos.Write]))
	got := epaxos.Dependencies{0}
	index.Raise(keyFootprint(epaxos.Read, "a/0015"), got)
	require.Equal(t, epaxos.Dependencies{1 << 20}, got, "violation of visibility: shrink has lost a range")
	require.Len(t, index.Above(keyFootprint(epaxos.Read, "a/0015"), epaxos.Dependencies{0}), 1, "violation of visibility")
}

func TestGroupAccesses(t *testing.T) {
	key := func(mode epaxos.Mode, key string) epaxos.Access { return keyFootprint(mode, key)[0] }
	span := func(from, to string) epaxos.Access { return rangeFootprint(epaxos.Write, from, to)[0] }
	require.Equal(t, []accessGroup{
		{key(epaxos.Read, "b")},
		{span("a", "e"), key(epaxos.Write, "e"), span("x", "")},
	}, groupAccesses(epaxos.Footprint{
		span("y", "z"), span("x", ""), key(epaxos.Write, "e"), key(epaxos.Write, "a"), span("a", "c"), span("b", "e"),
		key(epaxos.Read, "b"), key(epaxos.Read, "b"), span("n", "m"),
	}))
}

// BenchmarkManyKeysUnderBroadRanges measures Raise for 4,000 keys that lie between 20,000 ranges.
func BenchmarkManyKeysUnderBroadRanges(b *testing.B) {
	index := indexWithBroadRanges(20_000)
	var keys epaxos.Footprint
	for i := range 4000 {
		keys = append(keys, epaxos.Access{Mode: epaxos.Read, Key: fmt.Sprintf("a/%06dx", 5*i)})
	}
	for b.Loop() {
		index.Raise(keys, epaxos.Dependencies{0})
	}
}

// BenchmarkKeyAfterRanges measures Raise for a key that follows 200,000 ranges.
func BenchmarkKeyAfterRanges(b *testing.B) {
	index, key := indexWithBroadRanges(200_000), keyFootprint(epaxos.Write, "c")
	for b.Loop() {
		index.Raise(key, epaxos.Dependencies{0})
	}
}

// Each range can visit all chunks of keys. With 384 of them, one read kept all replicas busy for seconds.
func TestOverlappingRangesAreRaisedAsOne(t *testing.T) {
	for _, count := range []int{2, 384} {
		groups := slices.Collect(New(3).groups(overlappingReads(count)))
		if len(groups) != 1 || len(groups[0]) != 1 {
			t.Errorf("violation of boundedness: %d ranges become %d groups", count, len(groups))
		}
	}
}

func overlappingReads(count int) (footprint epaxos.Footprint) {
	for i := range count {
		footprint = append(footprint, epaxos.Access{Mode: epaxos.Read, Range: true, Key: fmt.Sprintf("a/%03d", i), End: "a0"})
	}
	return footprint
}

func BenchmarkRaiseOverlappingRanges(b *testing.B) {
	x := New(3)
	for i := range 900_000 {
		x.Insert(0, epaxos.Slot(1+i/4000), epaxos.Footprint{{Mode: epaxos.Read, Key: fmt.Sprintf("a/k%06d", i)}})
	}
	for _, count := range []int{1, 4, 384} {
		b.Run(fmt.Sprint(count), func(b *testing.B) {
			footprint := overlappingReads(count)
			for b.Loop() {
				x.Raise(footprint, make(epaxos.Dependencies, 3))
			}
		})
	}
}
