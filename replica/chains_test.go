package replica_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// Rule X17: keep-alives of one session at all replicas depend on later ones, but are executed all the same.
func TestGrowingChainEnds(t *testing.T) {
	c := newTestCluster(t, 3)
	c.setUser(wire.User{Name: "eve", Write: []string{"e/"}})
	const step, delaySteps, answerSteps = 10 * time.Millisecond, 3, 100
	var sent [][]epaxos.Envelope // by step
	c.drop = func(e epaxos.Envelope) bool {
		sent[len(sent)-1] = append(sent[len(sent)-1], e)
		return true
	}
	var proposals []epaxos.ProposalID
	for k := range 3 * answerSteps {
		c.now, sent = c.now+step, append(sent, nil)
		if k >= delaySteps {
			for _, e := range sent[k-delaySteps] {
				c.nodes[e.To-1].Deliver(c.now, e.From, wire.FrameHeader{}, []epaxos.Message{e.Message})
			}
		}
		for i, n := range c.nodes {
			n.Tick(c.now)
			c.keepAliveOfEve(i, sessionOf(1))
		}
		proposals = append(proposals, c.lastProposal)
		if c.runFor(0); k >= answerSteps {
			_, answered := c.answers[proposals[k-answerSteps]]
			require.True(t, answered, "violation of progress: the chain is still growing after %d steps", k)
		}
	}
}

// Rule X17: a user whose commands wait for a stuck one can still use its other keys.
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
