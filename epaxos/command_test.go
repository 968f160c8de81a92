package epaxos

import (
	"math/rand/v2"
	"strconv"
	"testing"
)

func TestLargeFootprintsInterfereLikeTheirAccesses(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	draw := func() (f Footprint) {
		for range pairwiseAccessesMax + 1 {
			key := 1000 + random.IntN(2000)
			a := Access{Mode: Read + Mode(random.IntN(3)), Space: Space(random.IntN(2)), Key: strconv.Itoa(key)}
			switch n := random.IntN(1000); {
			case n == 0:
				a.Mode = Everything
			case n < 3:
				a.Range = true
			case n < 200:
				a.Range, a.End = true, strconv.Itoa(key+random.IntN(20))
			}
			f = append(f, a)
		}
		return f
	}
	outcomes := map[bool]int{}
	for range 3000 {
		f, other := draw(), draw()
		want := f.interferesPairwise(other)
		if outcomes[want]++; f.Interferes(other) != want {
			t.Fatalf("%v and %v: want %t", f, other, want)
		}
	}
	if min(outcomes[true], outcomes[false]) < 300 {
		t.Errorf("the footprints do not cover both outcomes: %v", outcomes)
	}
}
