package replica_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// anchoredCluster is a testCluster that notes the anchor of each core.
type anchoredCluster struct {
	*testCluster
	anchors  []epaxos.ReplicaID   // by node, in the last epoch in which it has voted
	deputies [][]epaxos.ReplicaID // the same
}

func withAnchors(c *testCluster) *anchoredCluster {
	a := &anchoredCluster{testCluster: c, anchors: make([]epaxos.ReplicaID, len(c.nodes))}
	a.deputies = make([][]epaxos.ReplicaID, len(c.nodes))
	for i := range c.configs {
		newCore := c.configs[i].NewCore
		c.configs[i].NewCore = func(m epaxos.Membership) (*epaxos.Replica, error) {
			a.anchors[i], a.deputies[i] = m.Anchor, m.Deputies
			return newCore(m)
		}
		c.start(i)
	}
	c.exchangeHellos()
	return a
}

// proposeAnchor proposes at node i what proposeAnchoringIfDue proposes.
func (c *anchoredCluster) proposeAnchor(i int, id epaxos.ReplicaID, deputies ...epaxos.ReplicaID) epaxos.ProposalID {
	anchoring := epaxos.Anchoring{Anchor: id, Deputies: deputies}
	members, _ := c.nodes[i].Members()
	next := members.Clone()
	next.Epoch++
	control := wire.Control{Kind: wire.ControlReconfigure, Members: &next, Anchoring: &anchoring}
	return c.propose(i, epaxos.Request{Payload: wire.AppendControl(nil, &control)}, control.Footprint())
}

// setVoters makes these members the voters, and the others learners.
func (c *anchoredCluster) setVoters(ids ...epaxos.ReplicaID) {
	c.reconfigure(0, func(m *wire.Members) {
		m.Voters, m.Learners = nil, nil
		for i := range c.nodes {
			if member := (wire.Member{Replica: c.configs[i].ID, Incarnation: 1}); slices.Contains(ids, member.Replica) {
				m.Voters = append(m.Voters, member)
			} else {
				m.Learners = append(m.Learners, member)
			}
		}
	})
}

// wantAnchor lets the cluster settle. All voters must then be in the epoch and have the anchor, and a write must
// succeed.
func (c *anchoredCluster) wantAnchor(epoch epaxos.Epoch, want epaxos.ReplicaID, when string) {
	c.t.Helper()
	c.runFor(time.Second)
	c.exchangeHellos()
	c.runFor(5 * time.Second)
	members, _ := c.nodes[0].Members()
	for _, voter := range members.Voters {
		require.Equal(c.t, epoch, c.epochs()[voter.Replica-1], "%s: the epoch of replica %d", when, voter.Replica)
		require.Equal(c.t, want, c.anchors[voter.Replica-1], "violation of agreement: %s: the anchor of replica %d", when,
			voter.Replica)
	}
	write := c.put(0, "k", when)
	c.runFor(time.Second)
	c.mustAnswer(write)
}

// Rule N9: all round trips are equal here, so the first voter is the best home.
func TestN9VoterNominatesItselfOnce(t *testing.T) {
	c := withAnchors(newTestCluster(t, 3))
	c.keepBusy(5 * time.Second)
	c.wantAnchor(2, 1, "after five seconds of writes")
}

// Rules P8 and N9.
func TestN9AnchorAppliesWheneverItIsOneOfThreeVoters(t *testing.T) {
	c := withAnchors(newTestCluster(t, 4).withoutHomes())
	c.setVoters(1, 2, 3)
	c.wantAnchor(2, 0, "at first")
	c.proposeAnchor(0, 2)
	c.wantAnchor(3, 2, "after a nomination")
	for i := range c.nodes {
		c.crash(i)
	}
	c.wantAnchor(3, 2, "after restarts")
	c.reconfigure(2, func(m *wire.Members) { m.Voters[0].Addr = "elsewhere:1" })
	c.wantAnchor(4, 2, "after a change by a client")
	c.setVoters(1, 2, 3, 4)
	c.wantAnchor(5, 0, "with four voters")
	c.setVoters(1, 3, 4)
	c.wantAnchor(6, 0, "while it is a learner")
	c.setVoters(1, 2, 4)
	c.wantAnchor(7, 2, "after its promotion, from a received state")
	c.reconfigure(0, func(m *wire.Members) { m.E = 0 })
	c.wantAnchor(8, 0, "with e = 0")
}

// Rule M1: of two nominations of the same epoch, the second has no effect.
func TestN9OnlyAValidReconfigureMovesTheAnchor(t *testing.T) {
	c := withAnchors(newTestCluster(t, 3).withoutHomes())
	members, _ := c.nodes[0].Members()
	stale := wire.Control{Kind: wire.ControlReconfigure, Members: &members, Anchoring: &epaxos.Anchoring{Anchor: 3}}
	c.proposeAnchor(0, 2)
	c.wantAnchor(2, 2, "after a nomination")
	c.propose(0, epaxos.Request{Payload: wire.AppendControl(nil, &stale)}, stale.Footprint())
	c.runFor(time.Second)
	c.crash(1)
	c.wantAnchor(2, 2, "after an outdated nomination and a restart")
}

// Rules P9 and N9.
func TestN9DeputiesAreSavedWithTheAnchor(t *testing.T) {
	c := withAnchors(newTestCluster(t, 5).withoutHomes())
	c.proposeAnchor(0, 2, 4)
	c.runFor(time.Second)
	for i := range c.nodes {
		c.crash(i)
	}
	c.wantAnchor(2, 2, "after a nomination and restarts")
	require.Equal(t, slices.Repeat([][]epaxos.ReplicaID{{4}}, 5), c.deputies, "violation of agreement")
	c.proposeAnchor(0, 0)
	c.wantAnchor(3, 0, "after it was given up")
}

// keepBusy writes for a time. Only busy replicas measure their round trips.
func (c *anchoredCluster) keepBusy(d time.Duration) {
	for range d / (100 * time.Millisecond) {
		c.put(1, "k", "v")
		c.runFor(100 * time.Millisecond)
	}
}

// Rules P7 and M8: only replica 2 commits the anchor's Reconfigure, on the open vote. It begins the next epoch and is
// lost, while the anchor restarts without the commit. The other two must end the epoch in the same way.
func TestP7VoterEndsTheEpochOnAnOpenVoteAndCrashes(t *testing.T) {
	c := withAnchors(newTestCluster(t, 3).withoutHomes())
	c.proposeAnchor(0, 1)
	c.wantAnchor(2, 1, "after a nomination")
	c.drop = func(e epaxos.Envelope) bool { return e.From != 1 || e.To != 2 }
	c.put(2, "k", "concurrent")
	c.proposeAnchor(0, 3)
	c.runFor(0)
	require.Equal(t, []epaxos.Epoch{2, 3, 2}, c.epochs())
	c.nodes[1], c.drop = nil, nil
	c.crash(0)
	c.exchangeHellos()
	c.nodes[0].Suspect(c.now, 2, true)
	c.nodes[2].Suspect(c.now, 2, true)
	c.runFor(10 * time.Second)
	require.Equal(t, []epaxos.Epoch{3, 0, 3}, c.epochs(), "violation of agreement: the Reconfigure is lost")
	require.Equal(t, []epaxos.ReplicaID{3, 3, 3}, c.anchors)
}

// Rule N9: renewals end many epochs while a voter is down.
func TestN9AnchorMovesAlthoughEpochsEnd(t *testing.T) {
	c := withAnchors(newTestCluster(t, 3))
	c.keepBusy(5 * time.Second)
	c.wantAnchor(2, 1, "after five seconds of writes")
	for range 6 {
		for _, n := range c.nodes[1:] {
			n.NoteLoss(1, 20)
		}
		require.Equal(t, []epaxos.ReplicaID{1, 1, 1}, c.anchors)
		c.reconfigure(1, func(*wire.Members) {})
		c.keepBusy(time.Second)
		c.runFor(55 * time.Second)
	}
	c.keepBusy(3 * time.Second)
	require.Equal(t, []epaxos.ReplicaID{2, 2, 2}, c.anchors, "violation of progress: the lossy anchor stays")
}
