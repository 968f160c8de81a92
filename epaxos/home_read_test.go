package epaxos_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
)

var listOfPrefix = epaxos.Footprint{{Mode: epaxos.Read, Range: true, Key: "p/", End: "p0"}}

func (w *wanCluster) putNewKey(i int) epaxos.ProposalID {
	return w.propose(i, writeFootprint(fmt.Sprint("p/", w.lastRequest)))
}

// runListLoad puts a new key every 20 ms, from each of the replicas in turn. It lists their prefix at an interval.
func (w *wanCluster) runListLoad(d, listInterval time.Duration, from ...int) {
	const step = 20 * time.Millisecond
	for i := 0; time.Duration(i)*step < d; i++ {
		w.putNewKey(from[i%len(from)])
		if every := int(listInterval / step); i%every == 0 {
			w.propose(from[(i/every+1)%len(from)], listOfPrefix)
		}
		w.runFor(step)
	}
}

// newListedWAN returns a cluster in which replica 3 is the home of the prefix.
func newListedWAN(t *testing.T) *grantCluster {
	g := newGrantCluster(t, lineTopology)
	g.runListLoad(2*time.Second, 20*time.Millisecond, 0, 1, 2, 3, 4)
	g.runFor(time.Second)
	return g
}

// forwardList lists the prefix at replica 1, and returns the command that it forwards.
func (g *grantCluster) forwardList() (epaxos.ProposalID, *epaxos.Command) {
	g.t.Helper()
	g.sent = nil
	id := g.propose(0, listOfPrefix)
	forwards := g.sentOf("Forward")
	require.Len(g.t, forwards, 1, "the list is not forwarded")
	return id, forwards[0].Message.(epaxos.Forward).Command
}

func TestN6ListsAndPutsOfARangeGoToTheHome(t *testing.T) {
	g := newListedWAN(t)
	clear(g.ledByColumn)
	g.runListLoad(time.Second, 20*time.Millisecond, 0, 1, 2, 3, 4)
	g.runFor(time.Second)
	require.Equal(t, []int{0, 0, 100, 0, 0}, g.ledByColumn, "replica 3 leads 50 puts and 50 lists")
	g.checkAnswers()
}

// All replicas are equally far apart, so the smallest difference in their views could make another one the best.
func TestN1ReplicasAgreeOnOneOfSeveralEqualHomes(t *testing.T) {
	w := newWAN(t, [][]int{
		{0, 100, 100, 100, 100}, {100, 0, 100, 100, 100}, {100, 100, 0, 100, 100}, {100, 100, 100, 0, 100},
		{100, 100, 100, 100, 0},
	})
	w.runListLoad(1500*time.Millisecond, 20*time.Millisecond, 0, 1, 2, 3, 4)
	home := slices.Index(w.ledByColumn, slices.Max(w.ledByColumn))
	clear(w.ledByColumn)
	w.runListLoad(9*time.Second, 20*time.Millisecond, 0, 1, 2, 3, 4, (home+1)%5)
	w.ledByColumn[home] = 0
	require.Zero(t, slices.Max(w.ledByColumn), "other replicas have led commands")
}

func TestN6OnlyContendedReadsOfSeveralKeysAreForwarded(t *testing.T) {
	w := newContendedWAN(t)
	require.Equal(t, 2, w.leaderOf(0, readsOf("x", "y")), "two keys")
	require.Equal(t, 0, w.leaderOf(0, readsOf("x")), "one key")
	require.Equal(t, 0, w.leaderOf(0, listOfPrefix), "a range without writes")
	require.Equal(t, 4, w.leaderOf(4, listOfPrefix), "a range with only reads")
	w.checkAnswers()
}

func TestN6ForwardedListIsAnsweredOnceIfHomeFails(t *testing.T) {
	for _, test := range []struct {
		name     string
		failure  time.Duration // from the list until the home is cut off
		recovers bool          // whether the other replicas recover the copy of the home
	}{{"before the Forward arrives", 0, false}, {"after its PreAccept", 61 * time.Millisecond, true}} {
		t.Run(test.name, func(t *testing.T) {
			g := newListedWAN(t)
			before := len(g.commands)
			g.forwardList()
			g.runFor(test.failure)
			g.isolate(3)
			g.runFor(5 * time.Second)
			g.checkAnswers()
			byHome := slices.ContainsFunc(g.commands[before:], func(d epaxos.Decision) bool { return d.ID.Replica == 3 })
			require.Equal(t, test.recovers, byHome)
		})
	}
}

func TestN6OnlySenderKeepsForwardedListAtTheEndOfAnEpoch(t *testing.T) {
	g := newListedWAN(t)
	id, _ := g.forwardList()
	g.runFor(61 * time.Millisecond)
	require.Equal(t, []epaxos.ProposalID{id}, proposalsOf(g.replicas[0].EndEpoch(g.now, nil)), "violation of once: sender")
	require.Empty(t, g.replicas[2].EndEpoch(g.now, nil), "violation of once: the home keeps the list")
}

// The copy of a list from before a restart may be ordered before writes that the new list must show.
func TestN6ListFromBeforeRestartAnswersNoNewList(t *testing.T) {
	g := newListedWAN(t)
	g.runListLoad(2*time.Second, 20*time.Millisecond, 0, 1, 2, 3, 4)
	old := g.sentOf("Forward")
	g.restart(0)
	g.runListLoad(2*time.Second, 20*time.Millisecond, 0, 1, 2, 3, 4)
	g.runFor(time.Second)
	g.forwardList()
	for _, e := range old {
		command := e.Message.(epaxos.Forward).Command
		taken := g.replicas[0].FinishOwnForwards(epaxos.InstanceID{}, command, func(int) bool { return false })
		require.Empty(t, taken, "violation of linearizability: an old list counts as the new one")
	}
}

// orderedWAN is a wanCluster that executes commands in the order of the graph.
type orderedWAN struct {
	*wanCluster
	graphs       []*graph.Graph
	led          map[epaxos.InstanceID][]epaxos.ProposalID
	answeredAt   map[epaxos.ProposalID]time.Duration
	componentMax int
}

func newOrderedWAN(t *testing.T, homes int) *orderedWAN {
	w := &orderedWAN{
		wanCluster: newWANWith(t, equalTopology, func(c *epaxos.Config) { c.Limits.Homes = homes }),
		led:        map[epaxos.InstanceID][]epaxos.ProposalID{}, answeredAt: map[epaxos.ProposalID]time.Duration{},
	}
	for _, c := range w.configs {
		w.graphs = append(w.graphs, graph.New(c.Membership))
	}
	w.process = w.executeInOrder
	return w
}

func (w *orderedWAN) executeInOrder(i int, ready epaxos.Ready) {
	r, order := w.replicas[i], w.graphs[i]
	for _, l := range ready.Learned {
		order.Learn(l.ID, l.Command)
	}
	for _, l := range ready.Led {
		w.led[l.ID] = l.Proposals
	}
	for _, d := range ready.Committed {
		order.Commit(d.ID, d.Command, d.Deps)
	}
	for v := order.Pop(); v != nil; v = order.Pop() {
		w.componentMax = max(w.componentMax, v.ComponentSize)
		for _, f := range r.FinishOwnForwards(v.ID, v.Command, func(int) bool { return false }) {
			w.answer(f.Proposal)
		}
		if int(v.ID.Replica) == i+1 {
			w.answer(w.led[v.ID]...)
		}
	}
	r.NoteExecuted(w.now, order.TakeExecuted())
}

func (w *orderedWAN) answer(proposals ...epaxos.ProposalID) {
	for _, p := range proposals {
		w.answerCounts[p]++
		w.answeredAt[p] = w.now
	}
}

// Rules L5 and N6: each replica puts 40 new keys per second, and lists their prefix as often. Every list is a command.
// No window of a key limits these requests, so they would form one component for as long as they arrive.
func TestListsAndPutsFormBoundedComponents(t *testing.T) {
	const duration, warmUp, step = 8 * time.Second, 3 * time.Second, 2500 * time.Microsecond
	for _, test := range []struct {
		name         string
		homes        int
		componentMax int           // after the warm-up
		p99Max       time.Duration // after the warm-up
	}{
		{"without homes", 0, 250, 1200 * time.Millisecond},
		{"with homes", epaxos.DefaultLimits().Homes, 10, 300 * time.Millisecond},
	} {
		t.Run(test.name, func(t *testing.T) {
			w := newOrderedWAN(t, test.homes)
			for n := 0; w.now < duration; n++ {
				if w.now == warmUp {
					require.LessOrEqual(t, w.componentMax, 250, "violation of boundedness: the largest component at first")
					w.componentMax = 0
				}
				if n%2 == 0 {
					w.putNewKey(n % 5)
				} else {
					w.propose(n%5, listOfPrefix)
				}
				w.runFor(step)
				// A component that never ends is never executed, so componentMax does not show it.
				require.Less(t, w.graphs[0].Pending(), 500, "violation of boundedness: commands that wait for execution")
			}
			w.runFor(3 * time.Second)
			require.LessOrEqual(t, w.componentMax, test.componentMax, "violation of boundedness: the largest component")
			w.checkAnswers()
			var latencies []time.Duration
			for n := warmUp / step; n < duration/step; n++ {
				latencies = append(latencies, w.answeredAt[epaxos.ProposalID(n+1)]-n*step)
			}
			slices.Sort(latencies)
			p99 := latencies[len(latencies)*99/100]
			t.Logf("largest component %d, p50 %v, p99 %v", w.componentMax, latencies[len(latencies)/2], p99)
			require.LessOrEqual(t, p99, test.p99Max, "violation of progress: the p99 of the latency")
		})
	}
}

// Scans with a limit begin at another key each time.
func TestN6ScansWithTheSameEndHaveOneHome(t *testing.T) {
	w := newWAN(t, lineTopology)
	for i := range 200 {
		if i == 150 {
			clear(w.ledByColumn)
		}
		w.putNewKey(i % 5)
		w.propose((i+1)%5, epaxos.Footprint{{Mode: epaxos.Read, Range: true, Key: fmt.Sprint("p/0", i), End: "p0"}})
		w.runFor(20 * time.Millisecond)
	}
	w.runFor(time.Second)
	w.ledByColumn[2] = 0
	require.Zero(t, slices.Max(w.ledByColumn), "other replicas than the home have led commands")
	require.True(t, w.replicas[0].IsContended(listOfPrefix))
	require.False(t, w.replicas[0].IsContended(epaxos.Footprint{{Mode: epaxos.Read, Range: true, Key: "a", End: "b"}}))
	w.checkAnswers()
}
