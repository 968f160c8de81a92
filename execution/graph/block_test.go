package graph

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/verification/longtest"
)

// sparseFootprint returns accesses that rarely interfere if keyCount is large. Their bounds are often neighbours.
func sparseFootprint(random *rand.Rand, keyCount int) (f epaxos.Footprint) {
	keyOf := func(n int) string { return fmt.Sprintf("%06d", n/2) + "\x00"[:n%2] }
	for range random.IntN(4) {
		n := 1 + random.IntN(keyCount)
		mode := epaxos.Read + epaxos.Mode(random.IntN(3))
		a := epaxos.Access{Mode: mode, Space: epaxos.Space(random.IntN(2)), Key: keyOf(n)}
		switch kind := random.IntN(keyCount); {
		case kind == 0:
			a.Mode, a.Range, a.End = epaxos.Everything, true, keyOf(n+random.IntN(2))
		case kind == 1:
			a.Range = true
		case kind%3 == 0:
			a.Range, a.End = true, keyOf(n-1+random.IntN(8))
		}
		f = append(f, a)
	}
	return f
}

// checkQuery compares the candidates for a footprint with a linear search.
func checkQuery(t *testing.T, c *column, f epaxos.Footprint, after, limit epaxos.Slot) {
	var got, want []epaxos.Slot
	q := conflictQuery{footprint: f, wideOnly: !isWide(f)}
	for slot := after + 1; slot <= limit; slot++ {
		if w := c.vertexAt(slot); w.state < ordered && (w.wide || !q.wideOnly) && w.command.Footprint.Interferes(f) {
			want = append(want, slot)
		}
	}
	for slot := after; slot < limit; {
		var w *vertex
		q.indexWork = 0 // so that all blocks get an index
		w, slot = c.nextCandidate(&q, slot, limit)
		if w != nil && w.command.Footprint.Interferes(f) {
			got = append(got, slot)
		}
	}
	require.Equal(t, want, got, "violation of order: the conflicts of %v", f)
}

func TestBlocksAgreeWithALinearSearch(t *testing.T) {
	longtest.Slow(t)
	for seed, size := range []struct{ slots, keys, graphs int }{{40, 30, 400}, {600, 1000, 20}, {9000, 20_000, 1}} {
		random := rand.New(rand.NewPCG(uint64(seed), 0))
		for range size.graphs {
			g := New(threeVoters())
			commands := make([]*epaxos.Command, size.slots)
			for i := range commands {
				commands[i] = &epaxos.Command{Footprint: sparseFootprint(random, size.keys)}
				g.Learn(id(1, i+1), commands[i])
			}
			for _, i := range random.Perm(size.slots) {
				switch random.IntN(3) {
				case 0:
					g.Commit(id(1, i+1), nil, nil)
				default:
					g.Commit(id(1, i+1), commands[i], nil)
				}
				g.Peek()
				if random.IntN(2) == 0 {
					drain(g)
				}
				if random.IntN(size.slots) < 1000 {
					after, limit := random.IntN(2)*random.IntN(size.slots), size.slots-random.IntN(2)*random.IntN(size.slots)
					checkQuery(t, &g.columns[0], sparseFootprint(random, size.keys), epaxos.Slot(after), epaxos.Slot(limit))
				}
			}
			drain(g)
			require.Nil(t, g.columns[0].blocks, "violation of boundedness: ordered blocks stay")
		}
	}
}

// scattered returns keys and ranges that overlap with those of no other n. They are spread over all others, so that a
// query has to go through the whole depth of an index.
func scattered(n, keys, ranges int) (f epaxos.Footprint) {
	for i := range keys + ranges {
		a := epaxos.Access{Mode: epaxos.Write, Key: fmt.Sprintf("%08x", uint32(n<<8|i)*0x9e3779b1)}
		if i >= keys {
			a.Range, a.End = true, a.Key+"0"
		}
		f = append(f, a)
	}
	return f
}

// backlogShape gives the numbers of keys and ranges in the commands of a backlog.
type backlogShape struct {
	name           string
	waiting, later [2]int
}

var backlogShapes = []backlogShape{
	{"ranges after keys", [2]int{16, 0}, [2]int{14, 1}},
	{"keys after ranges", [2]int{14, 1}, [2]int{15, 0}},
	{"only ranges", [2]int{0, 1}, [2]int{0, 1}},
}

// searchBacklog orders count later commands, and returns the work for it. Each follows a command that waits for an
// unknown instance.
func searchBacklog(t require.TestingT, count int, s backlogShape) (work uint64) {
	g := New(threeVoters())
	for n := count; n > 0; n-- {
		waiting, later := scattered(2*n-1, s.waiting[0], s.waiting[1]), scattered(2*n, s.later[0], s.later[1])
		g.Commit(id(1, 2*n), &epaxos.Command{Footprint: later}, epaxos.Dependencies{epaxos.Slot(2*n - 1), 0, 0})
		g.Commit(id(1, 2*n-1), &epaxos.Command{Footprint: waiting}, epaxos.Dependencies{0, 1, 0})
	}
	require.Equal(t, count, drain(g))
	return g.searchWork
}

// At a voter that was behind, the searches took the square of the backlog.
func TestSearchesSkipIndependentCommands(t *testing.T) {
	longtest.Slow(t)
	for _, shape := range backlogShapes {
		t.Run(shape.name, func(t *testing.T) {
			const count = 1500 // comparing all pairs takes at least count/2 for each access
			work, accesses := searchBacklog(t, count, shape), count*(shape.later[0]+shape.later[1])
			require.Less(t, int(work)/accesses, 50, "violation of boundedness: too much work for each access")
		})
	}
}

func BenchmarkBacklogWithRanges(b *testing.B) {
	for _, shape := range backlogShapes {
		for _, count := range []int{3000, 12_000} {
			b.Run(fmt.Sprint(shape.name, "/", count), func(b *testing.B) {
				for b.Loop() {
					searchBacklog(b, count, shape)
				}
			})
		}
	}
}
