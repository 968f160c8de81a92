package replica_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

// newLocalReadCluster returns three replicas. Replica 1 is a local reader of the prefix p/, and has its grants.
func newLocalReadCluster(t *testing.T) *testCluster {
	c := newTestCluster(t, 3)
	for i := range c.nodes {
		c.configs[i].Members.LocalReads = []wire.LocalPrefix{{Prefix: "p/", Readers: []epaxos.ReplicaID{1}}}
		c.crash(i)
	}
	c.exchangeHellos()
	c.runFor(time.Second)
	return c
}

// hideCommits keeps replica 1 from learning the decisions of the leaders that are set in the result.
func (c *testCluster) hideCommits() (hidden map[epaxos.ReplicaID]bool) {
	hidden = map[epaxos.ReplicaID]bool{2: true, 3: true}
	c.drop = func(e epaxos.Envelope) bool {
		m, commit := e.Message.(epaxos.Commit)
		return commit && e.To == 1 && hidden[m.ID.Replica]
	}
	return hidden
}

// complete runs the cluster without advancing the time, and checks that a request is answered.
func (c *testCluster) complete(id epaxos.ProposalID) replica.Answer {
	c.t.Helper()
	c.runFor(0)
	return c.mustAnswer(id)
}

func TestLocalReadSendsAndSavesNothing(t *testing.T) {
	c := newLocalReadCluster(t)
	c.put(1, "p/a", "v")
	c.runFor(5 * time.Second)
	before, sent := c.stores[0].LastGroup(), 0
	c.drop = func(epaxos.Envelope) bool { sent++; return false }
	get, list := c.read(0, "p/a", wire.Linearizable, wire.ReadToken{}), c.list(0, "")
	require.True(t, c.complete(get).Local)
	require.True(t, c.complete(list).Local)
	require.Equal(t, "v", c.resultValue(get))
	require.Equal(t, []string{"p/a"}, c.listedKeys(list))
	require.Zero(t, sent)
	require.Equal(t, before, c.stores[0].LastGroup())

	require.False(t, c.complete(c.read(0, "other", wire.Linearizable, wire.ReadToken{})).Local)
	require.False(t, c.complete(c.read(1, "p/a", wire.Linearizable, wire.ReadToken{})).Local)
}

// 100 and 1 are confirmed, then 10 is added. The read waits for the first add, and must not return 110 (rule Q2).
func TestLocalReadShowsAddsInRealTimeOrder(t *testing.T) {
	c := newLocalReadCluster(t)
	hidden := c.hideCommits()
	c.complete(c.add(1, "p/sum", 100))
	read := c.readAndRun(0, "p/sum", wire.Linearizable, wire.ReadToken{})
	c.complete(c.add(2, "p/sum", 1))
	c.complete(c.add(0, "p/sum", 10))
	hidden[2] = false
	c.runFor(time.Second)
	hidden[3] = false
	c.runFor(time.Second)
	require.Contains(t, []string{"100", "101", "111"}, c.resultValue(read), "violation of linearizability: the value")
	require.True(t, c.mustAnswer(read).Local)
}

// The keys a, b and c are written one after the other. The list waits for a, and must not show c without b (rule Q10).
func TestLocalListShowsOneMoment(t *testing.T) {
	c := newLocalReadCluster(t)
	hidden := c.hideCommits()
	c.complete(c.put(1, "p/a", "v"))
	list := c.list(0, "")
	c.runFor(0)
	c.complete(c.put(2, "p/b", "v"))
	c.complete(c.put(0, "p/c", "v"))
	hidden[2] = false
	c.runFor(time.Second)
	hidden[3] = false
	c.runFor(time.Second)
	require.Equal(t, []string{"p/a", "p/b", "p/c"}, c.listedKeys(list), "violation of linearizability: the keys")
}

func TestLocalListWaitsForWriteWithoutCommand(t *testing.T) {
	c := newLocalReadCluster(t)
	hidden := c.hideCommits()
	c.complete(c.put(1, "p/a", "v"))
	list := c.list(0, "")
	c.runFor(0)
	clear(hidden)
	c.runFor(time.Second)
	require.Equal(t, []string{"p/a"}, c.listedKeys(list), "violation of linearizability: the keys")
	require.True(t, c.mustAnswer(list).Local)
}

// awaitWithoutReader cuts off the local reader, and runs the cluster until a request is answered.
func (c *testCluster) awaitWithoutReader(id epaxos.ProposalID) {
	c.t.Helper()
	c.drop = cutOffFirst
	for end := c.now + 5*time.Second; c.answers[id].Proposal != id; c.runFor(50 * time.Millisecond) {
		require.Less(c.t, c.now, end, "violation of progress: the request waits for the local reader")
	}
}

// Rule B8: the next epoch has no local readers, so its writes do not wait for replica 1.
func TestLocalReadsEndWithTheirEpoch(t *testing.T) {
	c := newLocalReadCluster(t)
	c.awaitWithoutReader(c.reconfigure(1, func(m *wire.Members) { m.LocalReads = nil }))
	c.awaitWithoutReader(c.put(1, "p/a", "new"))
	read := c.readAndRun(0, "p/a", wire.Linearizable, wire.ReadToken{})
	c.drop = nil
	c.runFor(10 * time.Second)
	require.Equal(t, "new", c.resultValue(read), "violation of linearizability: the value")
	require.False(t, c.mustAnswer(read).Local)
}

// Rule U1: a linearizable read obeys every change of rights that was confirmed before it began.
func TestLocalReadObeysConfirmedRights(t *testing.T) {
	c := newLocalReadCluster(t)
	c.setUser(wire.User{Name: "eve", Read: []string{"p/"}})
	require.True(t, c.complete(c.list(0, "eve")).Local)
	control := wire.Control{Kind: wire.ControlUser, User: &wire.User{Name: "eve", Read: []string{"other/"}}}
	c.awaitWithoutReader(c.propose(1, epaxos.Request{Payload: wire.AppendControl(nil, &control)}, control.Footprint()))
	list := c.list(0, "eve")
	c.runFor(0)
	c.drop = nil
	c.runFor(10 * time.Second)
	require.Equal(t, state.Forbidden, c.mustAnswer(list).Status, "violation of rights: the list is allowed")
}
