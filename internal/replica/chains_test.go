package replica_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/longtest"
)

const chainStep = 10 * time.Millisecond

// chainLoad proposes the requests of a step at replica i.
type chainLoad func(c *testCluster, i, step int)

// slowestAnswers runs a load while each message takes delaySteps. It returns the most round trips that a request of the
// load has waited, and the most for a put of a new key by bob.
func slowestAnswers(t *testing.T, replicas, delaySteps int, load chainLoad) (loaded, unrelated int) {
	c := newTestCluster(t, replicas)
	for _, name := range []string{"bob", "eve", "mallory"} {
		c.setUser(wire.User{Name: name, Write: []string{"e/"}})
	}
	arrivals, step := map[int][]epaxos.Envelope{}, 0
	c.drop = func(e epaxos.Envelope) bool {
		arrivals[step+delaySteps] = append(arrivals[step+delaySteps], e)
		return true
	}
	type request struct {
		step    int
		slowest *int
	}
	open := map[epaxos.ProposalID]request{}
	for ; step < 60*delaySteps; step++ {
		c.now += chainStep
		for _, e := range arrivals[step] {
			c.nodes[e.To-1].Deliver(c.now, e.From, wire.FrameHeader{}, []epaxos.Message{e.Message})
		}
		for i, n := range c.nodes {
			n.Tick(c.now)
			before := c.lastProposal
			load(c, i, step)
			if c.lastProposal != before {
				open[c.lastProposal] = request{step, &loaded}
			}
		}
		c.runFor(0)
		open[c.proposeAtAs(0, "bob", chainOp(wire.OpPut, -100-step))] = request{step, &unrelated}
		c.runFor(0)
		for id, r := range open {
			*r.slowest = max(*r.slowest, (step-r.step)/(2*delaySteps))
			if _, answered := c.answers[id]; answered {
				delete(open, id)
			}
		}
	}
	return loaded, unrelated
}

func chainOp(kind wire.OpKind, key int) wire.Op {
	return wire.Op{Kind: kind, Key: fmt.Append(nil, "e/", key)}
}

// overlappingTxns lets each replica write two keys, which change before their windows are full.
func overlappingTxns(c *testCluster, i, step int) {
	puts := []wire.Op{chainOp(wire.OpPut, step/5), chainOp(wire.OpPut, step/5+1)}
	c.proposeAtAs(i, "eve", wire.Op{Kind: wire.OpTxn, Then: puts})
}

// Rule X17: commands that keep depending on later ones are executed all the same.
func TestGrowingChainEnds(t *testing.T) {
	longtest.Slow(t)
	for name, load := range map[string]chainLoad{
		"keep-alives":  func(c *testCluster, i, _ int) { c.keepAliveOfEve(i, sessionOf(1)) },
		"transactions": overlappingTxns,
		"a reader": func(c *testCluster, i, step int) {
			if i == 0 {
				c.proposeAtAs(i, "mallory", chainOp(wire.OpPut, step))
				return
			}
			ops := []wire.Op{chainOp(wire.OpPut, i<<20+step)}
			for key := step - 6; key <= step+6; key++ {
				ops = append(ops, chainOp(wire.OpGet, key))
			}
			c.proposeAtAs(i, "eve", wire.Op{Kind: wire.OpTxn, Then: ops})
		},
	} {
		for _, delaySteps := range []int{3, 7} {
			t.Run(fmt.Sprint(name, "/", delaySteps), func(t *testing.T) {
				loaded, unrelated := slowestAnswers(t, 3, delaySteps, load)
				require.LessOrEqual(t, max(loaded, unrelated), 18, "violation of progress: the chain keeps growing")
			})
		}
	}
}

// Rule X17: the pauses also hold back keep-alives, but they are short.
func TestLeaseSurvivesGrowingChains(t *testing.T) {
	const ttlSteps = 100
	lease, last := sessionOf(1<<20), (*testCluster)(nil)
	slowestAnswers(t, 3, 5, func(c *testCluster, i, step int) {
		overlappingTxns(c, i, step)
		last = c
		if i > 0 || step%(ttlSteps/3) != 0 {
			return
		}
		op := wire.SessionOp{Kind: wire.SessionKeepAlive}
		if step == 0 {
			op = wire.SessionOp{Kind: wire.SessionGrantLease, TTLMillis: uint64((ttlSteps * chainStep).Milliseconds())}
		}
		c.propose(0, epaxos.Request{Session: lease, Payload: wire.AppendSessionOp(nil, &op), User: "bob"}, nil)
	})
	require.Equal(t, 1, last.nodes[0].Status().Leases, "violation of progress: the lease has ended")
}

// Rule X17: the window of a hot key ends its chain before its leaders pause, even if it fills slowly.
func TestHotKeyPausesNobody(t *testing.T) {
	for _, interval := range []int{1, 2, 3} {
		_, unrelated := slowestAnswers(t, 5, 4, func(c *testCluster, i, step int) {
			if (step+i)%interval == 0 {
				c.proposeAtAs(i, "bob", chainOp(wire.OpPut, 0))
			}
		})
		require.Equal(t, 1, unrelated, "violation of progress: a hot key delays other keys")
	}
}

// Rule X17: a leader whose commands wait for a stuck one still proposes others.
func TestStuckInstancePausesNobody(t *testing.T) {
	c := newTestCluster(t, 3)
	c.setUser(wire.User{Name: "eve", Write: []string{"e/"}})
	stuck := wire.Op{Kind: wire.OpPut, Key: []byte("e/stuck")}
	c.drop = func(e epaxos.Envelope) bool { return e.To == 3 }
	c.proposeAtAs(2, "eve", stuck)
	c.runFor(0)
	c.isolate(3)
	waiting := c.proposeAtAs(0, "eve", stuck)
	for range 15 {
		c.proposeAtAs(1, "eve", stuck)
		c.runFor(50 * time.Millisecond)
		id := c.proposeAtAs(0, "eve", wire.Op{Kind: wire.OpPut, Key: []byte("e/other")})
		c.runFor(0)
		c.mustAnswer(id)
	}
	require.NotContains(t, c.answers, waiting)
}

func (c *testCluster) keepAliveOfEve(i int, lease epaxos.SessionID) epaxos.ProposalID {
	payload := wire.AppendSessionOp(nil, &wire.SessionOp{Kind: wire.SessionKeepAlive})
	return c.propose(i, epaxos.Request{Session: lease, Payload: payload, User: "eve"}, nil)
}
