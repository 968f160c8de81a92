package watch

import (
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func TestIndexFindsAllPolls(t *testing.T) {
	keys := rapid.Map(rapid.SliceOfN(rapid.SampledFrom([]byte{0, 1, 2, 0xff}), 0, 3),
		func(b []byte) string { return string(b) })
	rapid.Check(t, func(t *rapid.T) {
		x, waiting := new(pollIndex), []*poll(nil)
		for range 30 {
			p := &poll{From: keys.Draw(t, "from"), End: keys.Draw(t, "end")}
			x.add(p)
			waiting = append(waiting, p)
		}
		for _, key := range rapid.SliceOf(keys).Draw(t, "keys") {
			for p := range x.candidates(key) {
				if !strings.HasPrefix(key, commonPrefix(p.From, p.End)) {
					t.Fatalf("[%q, %q) is a candidate for %q", p.From, p.End, key)
				}
				if inRange(key, p.From, p.End) {
					x.remove(p)
					waiting = slices.DeleteFunc(waiting, func(other *poll) bool { return other == p })
				}
			}
			for _, p := range waiting {
				if inRange(key, p.From, p.End) {
					t.Fatalf("a change of %q misses [%q, %q)", key, p.From, p.End)
				}
			}
		}
		for _, p := range waiting {
			x.remove(p)
		}
		if len(x.polls)+len(x.children) > 0 {
			t.Fatalf("the empty index has %d polls and %d children", len(x.polls), len(x.children))
		}
	})
}

func TestIndexSkipsUnrelatedPolls(t *testing.T) {
	x := new(pollIndex)
	for _, p := range []Poll{{From: "a/1", End: "a/2"}, {From: "a/3", End: "a/3\x01"}, {From: "b/1", End: "b/7"}} {
		x.add(&poll{Poll: p})
	}
	for p := range x.candidates("a/2") {
		t.Errorf("[%q, %q) is a candidate", p.From, p.End)
	}
}

func TestIndexHasALimitedDepth(t *testing.T) {
	x := new(pollIndex)
	for n := range 4 * prefixBytesMax {
		prefix := strings.Repeat("a", n+1)
		x.add(&poll{From: prefix, End: prefix + "z"})
	}
	for key, want := range map[string]int{strings.Repeat("a", 4*prefixBytesMax): prefixBytesMax, "a" + strings.Repeat("b", 999): 1} {
		depth := 0
		for node := x.childFor(key); node != nil; node = node.childFor(key) {
			depth++
		}
		if depth > want {
			t.Errorf("violation of boundedness: a change of %.9q takes %d lookups", key, depth)
		}
	}
}

func TestIndexReleasesSpareCapacity(t *testing.T) {
	x, polls := new(pollIndex), make([]poll, 1000)
	for i := range polls {
		polls[i].From, polls[i].End = "a", "b"
		x.add(&polls[i])
	}
	for i := range polls[1:] {
		x.remove(&polls[i])
	}
	for node := x; node != nil; node = node.childFor("a") {
		if cap(node.polls) > 8 {
			t.Errorf("violation of boundedness: one poll keeps room for %d", cap(node.polls))
		}
	}
}
