package epaxos

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

// randomFootprint returns accesses to few keys, so that their bounds are often equal. Some ranges are empty.
func randomFootprint(random *rand.Rand, size int) (f Footprint) {
	for range size {
		key := 100 + random.IntN(40)
		a := Access{Mode: Read + Mode(random.IntN(3)), Space: Space(random.IntN(2)), Key: strconv.Itoa(key)}
		switch n := random.IntN(1000); {
		case n == 0:
			a.Mode = Everything
		case n < 10:
			a.Range = true
		case n < 400:
			a.Range, a.End = true, strconv.Itoa(key-1+random.IntN(10))
		}
		f = append(f, a)
	}
	return f
}

func TestFootprintIndexAgreesWithALinearSearch(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	outcomes := map[bool]int{}
	for range 30_000 {
		f, other := randomFootprint(random, 1+random.IntN(4*linearSearchMax)), randomFootprint(random, random.IntN(4))
		index, otherIndex := f.Index(), other.Index()
		want := f.Interferes(other)
		outcomes[want]++
		if index.Interferes(&otherIndex) != want || otherIndex.Interferes(&index) != want {
			t.Fatalf("violation of order: %v and %v: want %t", f, other, want)
		}
		for _, a := range other {
			allows := func(b Access) bool {
				return b.Mode == Everything || (b.Mode == Write || b.Mode == a.Mode) && b.Space == a.Space &&
					(b.Key == a.Key && !b.Range || b.Range && b.contains(a.Key))
			}
			if want := slices.ContainsFunc(f, allows); index.Allows(a.Mode, a.Space, a.Key) != want {
				t.Fatalf("%v allows the key of %v: want %t", f, a, want)
			}
		}
	}
	require.Greater(t, min(outcomes[true], outcomes[false]), 3000)
}

// Two such footprints once took a million steps to compare.
func BenchmarkKeysUnderRanges(b *testing.B) {
	var f Footprint
	for i := range 4000 {
		f = append(f, Access{Mode: Read, Key: fmt.Sprint("k", i)})
		if i < 256 {
			f = append(f, Access{Mode: Read, Range: true, Key: fmt.Sprint("a", i), End: "z"})
		}
	}
	index := f.Index()
	for b.Loop() {
		index.Interferes(&index)
	}
}
