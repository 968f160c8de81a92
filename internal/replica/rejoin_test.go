package replica_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

func decisionsForFirst(e epaxos.Envelope) bool {
	switch e.Message.(type) {
	case epaxos.Commit, epaxos.RecoverReply:
		return e.To == 1
	default:
		return false
	}
}

func TestRestartedReplicaRefusesUntilItHasCaughtUp(t *testing.T) {
	c := newIsolatingCluster(t)
	c.drop = decisionsForFirst
	c.put(1, "k", "new")
	snapshot := c.snapshot(1, time.Minute)
	c.runFor(time.Second)
	c.crash(0)
	c.exchangeHellos()
	n := c.nodes[0]
	proposed, read := c.put(0, "k", "newer"), c.read(0, "k", wire.Linearizable, wire.ReadToken{})
	c.runFor(time.Second)
	require.ErrorIs(t, c.mustAnswer(read).Cause, replica.ErrCatchingUp)
	require.NotContains(t, c.answers, proposed, "a request with an instance may take effect")
	require.ErrorIs(t, n.Propose(c.now, newRequest(100, epaxos.Request{}, nil)), replica.ErrCatchingUp)
	require.ErrorIs(t, n.Watch(c.now, replica.Poll{Proposal: 101}), replica.ErrCatchingUp)
	read = c.readSnapshot(0, c.snapshotID(snapshot))
	c.runFor(0)
	require.Error(t, c.mustAnswer(read).SnapshotErr)
	require.Equal(t, "old", c.resultValue(c.readAndRun(0, "k", wire.Stale, wire.ReadToken{})))

	c.drop = nil
	c.runFor(3 * time.Second)
	require.Equal(t, "newer", c.resultValue(c.readAndRun(0, "k", wire.Linearizable, wire.ReadToken{})))
}

func TestReplicaStillCatchesUpAfterAStateTransfer(t *testing.T) {
	c := newIsolatingCluster(t)
	c.drop = decisionsForFirst
	c.awaitReconfigure(c.reconfigure(1, func(*wire.Members) {}))
	c.put(1, "k", "new")
	c.runFor(10 * time.Second)
	require.Equal(t, []epaxos.Epoch{2, 2, 2}, c.epochs())
	require.ErrorIs(t, c.nodes[0].IsolatedOrCatchingUpErr(), replica.ErrCatchingUp)
	c.drop = nil
	c.runFor(3 * time.Second)
	require.NoError(t, c.nodes[0].IsolatedOrCatchingUpErr())
}

func TestOrdinaryLagIsNotCatchingUp(t *testing.T) {
	for name, cause := range map[string]func(*testCluster){
		"backlog":      func(c *testCluster) { c.put(1, "k", "new") },
		"epoch change": func(c *testCluster) { c.reconfigure(1, func(*wire.Members) {}) },
		"restart":      func(c *testCluster) { c.crash(0); c.exchangeHellos() },
	} {
		t.Run(name, func(t *testing.T) {
			c := newIsolatingCluster(t)
			c.drop = decisionsForFirst
			cause(c)
			for tick := range 60 {
				if tick == 18 {
					c.drop = nil
				}
				c.runFor(50 * time.Millisecond)
				require.False(t, c.nodes[0].CatchingUp())
			}
		})
	}
}

// Rule L18: a restarted voter does not refuse all requests for as long as it stays behind.
func TestRejoinEndsDespiteABacklog(t *testing.T) {
	c := newIsolatingCluster(t)
	c.setUser(wire.User{Name: "eve", Write: []string{"e/"}})
	c.runFor(3 * time.Second)
	c.drop = decisionsForFirst
	c.proposeAtAs(1, "eve", scanOfEve)
	c.runFor(time.Second)
	c.stores[0] = c.stores[0].Crash(false)
	c.configs[0].Store = c.stores[0]
	c.start(0)
	c.exchangeHellos()
	c.runFor(10 * time.Second)
	require.ErrorIs(t, c.nodes[0].IsolatedOrCatchingUpErr(), replica.ErrCatchingUp)
	c.runFor(10 * time.Second)
	require.NoError(t, c.nodes[0].IsolatedOrCatchingUpErr(), "violation of progress")
}

var scanOfEve = wire.Op{Kind: wire.OpDeleteRange, Key: []byte("e/"), End: []byte("e0")}
