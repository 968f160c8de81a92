package deps

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
)

// Each query for a range visits all chunks in it, so a few entries must not keep one each.
func TestSmallChunksAreMerged(t *testing.T) {
	const keys, step = 100 * chunkEntriesMax, chunkEntriesMax / 4
	var entries []*entry
	for i := range keys {
		entries = append(entries, &entry{key: fmt.Sprintf("%06d", i)})
	}
	s := sortedEntries{columnCount: 1, pointsOnly: true}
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
	const keys = 100_000
	rapid.Check(t, func(t *rapid.T) {
		random := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
		footprint := func(accesses int) (f epaxos.Footprint) {
			for range accesses {
				first := random.IntN(keys)
				a := epaxos.Access{Mode: epaxos.Mode(1 + random.IntN(3)), Key: fmt.Sprintf("%06d", first)}
				if a.Range = random.IntN(4) > 0; a.Range && random.IntN(500) > 0 {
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

// One broad range must not make a query compare its key with the other ranges of the chunk.
func TestRaiseSkipsTheRangesOfEarlierChunks(t *testing.T) {
	index := indexWithBroadRanges(4 * chunkEntriesMax)
	for _, c := range index.spaces[0].sortedRanges.chunks {
		clear(c.entries[1 : len(c.entries)-1]) // so that a visit panics
	}
	got := epaxos.Dependencies{0}
	require.NotPanics(t, func() { index.Raise(keyFootprint(epaxos.Read, "a/z"), got) })
	require.Equal(t, epaxos.Dependencies{1}, got)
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
