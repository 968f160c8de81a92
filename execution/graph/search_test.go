package graph

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

func distinctKeys(n, count int) (f epaxos.Footprint) {
	for i := range count {
		f = append(f, epaxos.Access{Mode: epaxos.Write, Key: fmt.Sprintf("a/%06d%02d", n, i)})
	}
	return f
}

func rangeOf(n int) epaxos.Access {
	return epaxos.Access{Mode: epaxos.Write, Range: true, Key: fmt.Sprintf("r/%06d/", n), End: fmt.Sprintf("r/%06d0", n)}
}

// newBacklog returns a graph in which count narrow commands wait for an unknown instance. They are followed by count
// wide ones, which must be compared with all of them, and whose searches begin with the last one.
func newBacklog(count int, ranges func(n int) epaxos.Footprint) *Graph {
	g := New(threeVoters())
	commit := func(slot int, f epaxos.Footprint, deps ...epaxos.Slot) {
		g.Commit(id(1, slot), &epaxos.Command{Requests: []epaxos.Request{{User: "a"}}, Footprint: f}, deps)
	}
	for n := 1; n <= count; n++ {
		commit(n, distinctKeys(n, 16), 0, 1, 0)
	}
	g.Peek()
	for n := 2 * count; n > count; n-- {
		commit(n, append(distinctKeys(n, 14), ranges(n)...), epaxos.Slot(n-1), 0, 0)
	}
	return g
}

// At a voter that was behind, one such search took minutes.
func TestLongSearchOnlyDelaysItsUser(t *testing.T) {
	const count, workPerPair = 300, 17
	for name, ranges := range map[string]func(n int) epaxos.Footprint{
		"one range": func(int) epaxos.Footprint { return epaxos.Footprint{rangeOf(0)} },
		"chain":     func(n int) epaxos.Footprint { return epaxos.Footprint{rangeOf(n - 1), rangeOf(n)} },
	} {
		t.Run(name, func(t *testing.T) {
			g := newBacklog(count, ranges)
			require.NotNil(t, g.Search(), "violation of boundedness: the search is not interrupted")
			require.Less(t, g.searchCost.saved, uint64(2*TurnWork), "violation of boundedness: the search is too long")

			other := &epaxos.Command{Requests: []epaxos.Request{{User: "b"}}, Footprint: distinctKeys(0, 1)}
			g.Commit(id(3, 1), other, make(epaxos.Dependencies, 3))
			var executed []epaxos.InstanceID
			for turns := 0; len(executed) < count+1; turns++ {
				require.Less(t, turns, 2*count*count*workPerPair/TurnWork, "violation of progress: searches repeat their work")
				g.Yield()
				for g.Search() == nil && g.Peek() != nil {
					executed = append(executed, g.Pop().ID)
				}
				if turns == 1 {
					require.Contains(t, executed, id(3, 1), "violation of progress: the other user waits")
				}
				require.Less(t, len(g.searchQueue.Items("a")), 2*count, "violation of boundedness: the queue grows")
			}
		})
	}
}

func TestInterruptedSearchKeepsItsPlace(t *testing.T) {
	const concurrent = 2000
	g := New(threeVoters())
	commit := func(id epaxos.InstanceID, f epaxos.Footprint, deps ...epaxos.Slot) {
		g.Commit(id, &epaxos.Command{Requests: []epaxos.Request{{User: "a"}}, Footprint: f}, deps)
	}
	commit(id(1, 1), append(distinctKeys(0, 15), rangeOf(0)), 0, concurrent, 0)
	for n := 1; n <= concurrent; n++ {
		commit(id(2, n), distinctKeys(n, 16), 0, 0, 0)
	}
	require.NotNil(t, g.Search())
	require.Equal(t, id(1, 1), g.Pop().ID, "violation of boundedness: later commands of its user overtake it")
}

func TestSearchIsInterruptedBetweenItsDependencies(t *testing.T) {
	const count = 64
	g := New(threeVoters())
	commit := func(id epaxos.InstanceID, n int, deps ...epaxos.Slot) {
		g.Commit(id, &epaxos.Command{Footprint: append(distinctKeys(n, 1000), rangeOf(0))}, deps)
	}
	commit(id(2, 1), 0, count, 0, 0)
	for n := 1; n <= count; n++ {
		commit(id(1, n), n, epaxos.Slot(n-1), 0, 0)
	}
	checkQuery(t, &g.columns[0], epaxos.Footprint{rangeOf(0)}, 0, count) // otherwise, indexing interrupts the search
	g.Search()
	require.Less(t, g.searchCost.saved+g.searchCost.repeated, uint64(3*TurnWork), "violation of boundedness: too long")
	require.Equal(t, count+1, drain(g))
}
