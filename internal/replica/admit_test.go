package replica_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/replica/snapshots"
	"github.com/epaxos/epaxos/internal/replica/ttl"
	"github.com/epaxos/epaxos/internal/wire"
)

func TestReadsOfOneUserDoNotDelayOthers(t *testing.T) {
	c := newTestCluster(t, 1)
	c.put(0, "k", string(make([]byte, 256<<10)))
	c.runFor(0)
	var read replica.Request
	for range 100 {
		_, read.Payload, read.Footprint = c.submit(0, wire.Op{Kind: wire.OpGet, Key: []byte("k")}, true)
	}
	read.Proposal, read.User, read.Consistency = epaxos.ProposalID(1000), wire.FirstUser, wire.Stale
	require.NoError(t, c.nodes[0].Read(c.now, read))
	c.turn(0)
	c.mustAnswer(read.Proposal)
}

// Reads that take long to check must neither make the turn long, nor keep later reads from being checked.
func TestTimeOfWaitingReadsCounts(t *testing.T) {
	const reads = 100
	c, checks := newTestCluster(t, 1), 0
	c.configs[0].Stopwatch = func() time.Duration { checks++; return time.Duration(checks) * time.Millisecond }
	c.crash(0)
	c.put(0, "k", "v")
	read := replica.Request{Payload: wire.AppendOp(nil, &wire.Op{Kind: wire.OpGet, Key: []byte("k")})}
	read.Footprint, _ = kv.Machine{}.Footprint(read.Payload)
	read.Consistency, read.Token = wire.SessionConsistency, wire.ReadToken{Epoch: 1, Deps: epaxos.Dependencies{1 << 30}}
	for read.Proposal = 1000; read.Proposal < 1000+reads; read.Proposal++ {
		require.NoError(t, c.nodes[0].Read(c.now, read))
	}
	read.Token.Deps = epaxos.Dependencies{0}
	require.NoError(t, c.nodes[0].Read(c.now, read))
	checks = 0
	c.turn(0)
	require.Less(t, checks, reads/2, "violation of boundedness: the turn is too long")
	for range reads / 4 {
		c.turn(0)
	}
	c.mustAnswer(read.Proposal)
}

// executeAs executes an operation of a user at the first replica, or returns why it was not proposed.
func (c *testCluster) executeAs(user string, op wire.Op) error {
	request := epaxos.Request{Payload: wire.AppendOp(nil, &op), User: user}
	footprint, err := kv.Machine{}.Footprint(request.Payload)
	c.lastProposal++
	if err == nil {
		err = c.nodes[0].Propose(c.now, newRequest(c.lastProposal, request, footprint))
	}
	c.runFor(0)
	return err
}

// fillTimers puts new keys with a TTL until the replica refuses one, and returns their number.
func (c *testCluster) fillTimers(user, prefix string) int {
	for accepted := range 100 {
		if err := c.executeAs(user, withTTL(wire.OpPut, fmt.Sprint(prefix, accepted), time.Hour)); err != nil {
			require.ErrorIs(c.t, err, ttl.ErrTooMany)
			return accepted
		}
	}
	c.t.Fatal("violation of boundedness: timers have no limit")
	return 0
}

func (c *testCluster) reloadTimers() {
	c.runFor(5 * time.Second)
	c.crash(0)
	c.exchangeHellos()
	c.runFor(2 * time.Second)
}

func TestTimersAreLimitedAfterARestart(t *testing.T) {
	c := newExpiryCluster(t, ttl.Config{MemoryBytes: 8000})
	require.Greater(t, c.fillTimers(wire.FirstUser, "old"), 50)
	c.reloadTimers()
	require.Zero(t, c.fillTimers(wire.FirstUser, "new"), "violation of boundedness")
}

func TestUsersCannotPinUnlimitedData(t *testing.T) {
	c := newTestCluster(t, 1)
	c.configs[0].Snapshots.SavedBytesMax = 100 << 10
	c.crash(0)
	c.setUser(wire.User{Name: "reader", Read: []string{"r"}})
	control := wire.Control{Kind: wire.ControlSnapshot, TTLMillis: 60_000}
	id := c.propose(0, epaxos.Request{Payload: wire.AppendControl(nil, &control), User: "reader"}, control.Footprint())
	for range 20 {
		c.put(0, "k", string(make([]byte, 10<<10)))
		c.runFor(200 * time.Millisecond)
		if errors.Is(c.nodes[0].ExtendSnapshot(c.now, c.snapshotID(id), time.Minute), snapshots.ErrGone) {
			return
		}
	}
	t.Error("violation of boundedness: the snapshot is still kept")
}

func TestUsersCannotPinUnlimitedVersionsOfAKey(t *testing.T) {
	for _, user := range []string{"reader", "root"} {
		c := newTestCluster(t, 1)
		c.configs[0].Snapshots.VersionBytesMax = 20 << 10
		c.crash(0)
		c.setUser(wire.User{Name: user, Read: []string{"r"}, Admin: user == "root"})
		control := wire.Control{Kind: wire.ControlSnapshot, TTLMillis: 60_000}
		id := c.propose(0, epaxos.Request{Payload: wire.AppendControl(nil, &control), User: user}, control.Footprint())
		write := func(count int, key func(int) string) error {
			for i := range count {
				c.put(0, key(i), string(make([]byte, 1<<10)))
				c.runFor(200 * time.Millisecond)
			}
			return c.nodes[0].ExtendSnapshot(c.now, c.snapshotID(id), time.Minute)
		}
		sameKey := func(int) string { return "k" }
		require.NoError(t, write(50, func(i int) string { return fmt.Sprint(i) }))
		require.NoError(t, write(5, sameKey))
		require.ErrorIs(t, write(60, sameKey), snapshots.ErrGone, "violation of boundedness: the snapshot of %s", user)
	}
}

func TestCancelledReadsAreNotRepeated(t *testing.T) {
	c := newTestCluster(t, 3)
	var asked epaxos.Footprint
	c.drop = func(e epaxos.Envelope) bool {
		q, ok := e.Message.(epaxos.ReadQuery)
		if ok {
			asked = q.Footprint
		}
		return ok
	}
	for id := range epaxos.ProposalID(2) {
		read := replica.Request{Proposal: id, Consistency: wire.Linearizable, Footprint: epaxos.Footprint{{Mode: epaxos.Read}}}
		require.NoError(t, c.nodes[0].Read(c.now, read))
	}
	c.runFor(0)
	for id, want := range []int{1, 0} {
		c.nodes[0].CancelRead(epaxos.ProposalID(id))
		asked = nil
		c.runFor(2 * time.Second)
		if len(asked) != want {
			t.Errorf("violation of boundedness: the replica asks for %d reads, want %d", len(asked), want)
		}
	}
}
