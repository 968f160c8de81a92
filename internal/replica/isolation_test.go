package replica_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

const isolationTimeout = 5 * time.Second

// newIsolatingCluster returns three replicas that follow rule L16.
func newIsolatingCluster(t *testing.T) *testCluster {
	c := newTestCluster(t, 3)
	for i := range c.nodes {
		c.configs[i].IsolationTimeout = isolationTimeout
		c.start(i)
	}
	c.exchangeHellos()
	c.put(0, "k", "old")
	c.runFor(time.Second)
	return c
}

func cutOffFirst(e epaxos.Envelope) bool { return e.From == 1 || e.To == 1 }

func (c *testCluster) wantIsolated(i int, want bool) {
	c.t.Helper()
	if c.nodes[i].Isolated() != want {
		c.t.Fatalf("violation of progress: replica %d is isolated: %t", i+1, !want)
	}
}

func (c *testCluster) wantRefused(id epaxos.ProposalID) {
	c.t.Helper()
	if a := c.answers[id]; !a.Aborted || !errors.Is(a.Cause, replica.ErrIsolated) {
		c.t.Fatalf("violation of progress: proposal %d was not refused: %+v", id, a)
	}
}

func TestIsolationIsNoticedWithoutTraffic(t *testing.T) {
	for name, cut := range map[string]func(*testCluster){
		"both directions": func(c *testCluster) { c.drop = cutOffFirst },
		"only outgoing":   func(c *testCluster) { c.drop = func(e epaxos.Envelope) bool { return e.From == 1 } },
		"only incoming":   func(c *testCluster) { c.drop = func(e epaxos.Envelope) bool { return e.To == 1 } },
		"the peers have full disks": func(c *testCluster) {
			for i := 1; i < 3; i++ {
				c.stores[i].SetFull(true)
				c.put(i, "other", "x")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newIsolatingCluster(t)
			c.runFor(3 * isolationTimeout)
			c.wantIsolated(0, false)
			cut(c)
			c.runFor(isolationTimeout)
			c.wantIsolated(0, true)
			c.drop = nil
			c.stores[1].SetFull(false)
			c.runFor(time.Second)
			c.wantIsolated(0, false)
		})
	}
}

func TestIsolatedReplicaRefusesWhatNeedsAQuorum(t *testing.T) {
	c := newIsolatingCluster(t)
	n := c.nodes[0]
	c.drop = cutOffFirst
	proposed := c.put(0, "early", "x")
	c.runFor(isolationTimeout / 2)
	held, read := c.put(0, "k", "late"), c.read(0, "k", wire.Linearizable, wire.ReadToken{})
	ahead := c.read(0, "k", wire.SessionConsistency, wire.ReadToken{Epoch: 1, Deps: epaxos.Dependencies{0, 9, 0}})
	c.lastProposal++
	poll := c.lastProposal
	require.NoError(t, n.Watch(c.now, replica.Poll{Proposal: poll, ReadToken: wire.ReadToken{
		Epoch: 1, Deps: epaxos.Dependencies{0, 9, 0},
	}}))
	c.runFor(isolationTimeout)
	for _, id := range []epaxos.ProposalID{held, read, ahead} {
		c.wantRefused(id)
	}
	require.True(t, c.mustAnswer(poll).Aborted)
	if a, answered := c.answers[proposed]; answered {
		t.Fatalf("violation of once: a request with an instance was given up: %+v", a)
	}

	payload := wire.AppendOp(nil, &wire.Op{Kind: wire.OpGet, Key: []byte("k")})
	footprint, err := kv.Machine{}.Footprint(payload)
	require.NoError(t, err)
	require.ErrorIs(t, n.Propose(c.now, newRequest(100, epaxos.Request{Payload: payload}, footprint)), replica.ErrIsolated)
	require.ErrorIs(t, n.Watch(c.now, replica.Poll{Proposal: 101}), replica.ErrIsolated)
	require.ErrorIs(t, n.Read(c.now, replica.Request{
		Proposal: 102, Payload: payload, Footprint: footprint, Consistency: wire.Linearizable,
	}), replica.ErrIsolated)
	stale := c.readAndRun(0, "k", wire.Stale, wire.ReadToken{})
	require.Equal(t, "old", c.resultValue(stale))
	require.Equal(t, "old", c.resultValue(c.readAndRun(0, "k", wire.SessionConsistency, c.answers[stale].Token)))

	c.put(1, "k", "new")
	c.runFor(time.Second)
	c.drop = nil
	c.runFor(3 * time.Second)
	require.False(t, c.mustAnswer(proposed).Aborted)
	require.Equal(t, "new", c.resultValue(c.readAndRun(0, "k", wire.Linearizable, wire.ReadToken{})))
}

func TestShortOutagesOnlyDelayRequests(t *testing.T) {
	c := newIsolatingCluster(t)
	for range 3 {
		c.drop = cutOffFirst
		c.runFor(isolationTimeout / 2)
		held := c.put(0, "k", "held")
		c.runFor(isolationTimeout / 10)
		c.drop = nil
		c.runFor(time.Second)
		require.False(t, c.mustAnswer(held).Aborted)
	}
}

func TestOwnPauseIsNoIsolation(t *testing.T) {
	c := newIsolatingCluster(t)
	c.now += time.Minute
	c.nodes[0].Tick(c.now)
	c.wantIsolated(0, false)
}

func TestRestartWithoutAQuorum(t *testing.T) {
	c := newIsolatingCluster(t)
	c.drop = cutOffFirst
	c.crash(0)
	c.runFor(isolationTimeout / 2)
	require.ErrorIs(t, c.nodes[0].Watch(c.now, replica.Poll{Proposal: 100}), replica.ErrProbation)
	c.runFor(isolationTimeout / 2)
	require.ErrorIs(t, c.nodes[0].Watch(c.now, replica.Poll{Proposal: 100}), replica.ErrIsolated)
}

// A replica that only receives messages can begin further epochs. The others do not become isolated.
func TestNewEpochsDoNotHideIsolation(t *testing.T) {
	c := newIsolatingCluster(t)
	c.drop = func(e epaxos.Envelope) bool { return e.From == 1 }
	for range isolationTimeout / time.Second {
		c.reconfigure(1, func(*wire.Members) {})
		c.runFor(time.Second)
		c.wantIsolated(1, false)
	}
	require.Greater(t, c.epochs()[0], epaxos.Epoch(2))
	c.wantIsolated(0, true)
}

func TestLearnerIsNotIsolated(t *testing.T) {
	c := newIsolatingCluster(t)
	c.reconfigure(1, func(m *wire.Members) { m.Learners, m.Voters, m.F, m.E = m.Voters[:1], m.Voters[1:], 0, 0 })
	c.runFor(2 * isolationTimeout)
	c.wantIsolated(0, false)
	c.reconfigure(1, func(m *wire.Members) { m.Voters, m.Learners = append(m.Learners, m.Voters...), nil })
	for range 20 {
		c.runFor(isolationTimeout / 10)
		for i := range c.nodes {
			c.wantIsolated(i, false)
		}
	}
	require.Equal(t, []epaxos.Epoch{3, 3, 3}, c.epochs())
}

// Rule P7: the anchor sends its own votes unasked, so they also arrive over a link that only works in one direction.
func TestOpenVotesDoNotHideIsolation(t *testing.T) {
	c := withAnchors(newIsolatingCluster(t))
	c.proposeAnchor(1, 2)
	c.wantAnchor(2, 2, "after a nomination")
	c.drop = func(e epaxos.Envelope) bool { return e.From == 1 }
	for range 2 * isolationTimeout / time.Second {
		c.put(1, "k", "new")
		c.runFor(time.Second)
	}
	c.wantIsolated(0, true)
}
