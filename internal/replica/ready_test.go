package replica_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
)

// erasingCore erases the slices of a Ready as early as the contract of Ready allows: at its next call.
type erasingCore struct {
	*epaxos.Replica
	last epaxos.Ready
}

func (c *erasingCore) Ready() epaxos.Ready {
	clear(c.last.Messages)
	clear(c.last.Learned)
	clear(c.last.Committed)
	clear(c.last.Proposed)
	clear(c.last.Led)
	r := c.Replica.Ready()
	r.Messages, r.Proposed, r.Led = slices.Clone(r.Messages), slices.Clone(r.Proposed), slices.Clone(r.Led)
	r.Learned, r.Committed = slices.Clone(r.Learned), slices.Clone(r.Committed)
	c.last = r
	return r
}

// Flush takes a Ready, but leaves its messages and decisions for the next turn, which takes another one.
func TestRestOfAReadySurvivesTheNextOne(t *testing.T) {
	c := newTestCluster(t, 3)
	c.configs[0].WrapCore = func(r *epaxos.Replica, g *graph.Graph, _ *state.State) (replica.Core, replica.Order, error) {
		return &erasingCore{Replica: r}, g, nil
	}
	c.crash(0)
	c.exchangeHellos()
	c.runFor(2 * epaxos.DefaultTiming().Resend)

	first := c.put(0, "a", "1")
	require.NoError(t, c.nodes[0].Flush()) // leaves the PreAccepts
	second := c.put(0, "b", "2")
	for i := range c.nodes {
		c.turn(i)
	}
	require.NoError(t, c.nodes[0].Flush()) // leaves the decisions
	third := c.put(0, "c", "3")
	c.runFor(0) // without a tick, so that nothing is sent again
	for _, id := range []epaxos.ProposalID{first, second, third} {
		require.Equal(t, state.Executed, c.mustAnswer(id).Status)
	}
}
