package replica_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/share"
	"github.com/epaxos/epaxos/internal/wire"
)

// newStuckCluster returns one replica with the users "eve" and "bob", and its store, whose scans are not stuck yet.
func newStuckCluster(t *testing.T) (*testCluster, *stuckScanStore) {
	return newStuckClusterWith(t, nil)
}

// exemptAll is a throttle that may pause nobody.
type exemptAll struct{}

func (exemptAll) Charge(string, time.Duration) {}
func (exemptAll) Paused(string) bool           { return false }
func (exemptAll) MayPause(string) bool         { return false }

func newStuckClusterWith(t *testing.T, throttle share.Throttle) (*testCluster, *stuckScanStore) {
	c := newTestCluster(t, 1)
	c.configs[0].Throttle = throttle
	store := &stuckScanStore{Store: c.stores[0]}
	c.configs[0].Store = store
	c.start(0)
	c.runFor(time.Second)
	c.setUser(wire.User{Name: "eve", Write: []string{"e/"}})
	c.setUser(wire.User{Name: "bob", Write: []string{"b/"}})
	return c, store
}

func (c *testCluster) proposeAs(user string, op wire.Op) epaxos.ProposalID {
	return c.proposeAtAs(0, user, op)
}

// runBusyFor is like runFor for a single replica that never runs out of work.
func (c *testCluster) runBusyFor(d time.Duration) {
	for end := c.now + d; c.now < end; c.now += 10 * time.Millisecond {
		c.nodes[0].Tick(c.now)
		c.turn(0)
	}
}

var scanOfEve = wire.Op{Kind: wire.OpDeleteRange, Key: []byte("e/"), End: []byte("e0")}

// Rule U15: the deletes of eve's keys wait for her scan, but those of bob must not, even if nobody asks for them.
func TestExpiryDoesNotWaitForTheScanOfAnotherUser(t *testing.T) {
	const keysOfEve = 10*wire.TimersMax + 1
	c, store := newStuckCluster(t)
	for i := range keysOfEve {
		c.proposeAs("eve", withTTL(wire.OpPut, fmt.Sprint("e/", i), time.Second))
	}
	c.proposeAs("bob", withTTL(wire.OpPut, "b/early", time.Second/2))
	c.proposeAs("bob", withTTL(wire.OpPut, "b/together", time.Second))
	c.proposeAs("bob", withTTL(wire.OpPut, "b/late", 2*time.Second))
	c.runFor(0)
	store.stuck = true
	c.proposeAs("eve", scanOfEve)
	c.runBusyFor(3 * time.Second)
	require.Equal(t, keysOfEve, c.nodes[0].Status().ExpiringKeys, "violation of progress: keys of bob have not expired")
	store.stuck = false
	c.runFor(time.Second)
	require.Zero(t, c.nodes[0].Status().ExpiringKeys)
}

// Rule U15: the end of eve's leases must not fill the window for wide commands that bob's lease needs.
func TestLeaseDoesNotWaitForTheScanOfAnotherUser(t *testing.T) {
	const leasesOfEve, wideKeys = 4, 256
	c, store := newStuckClusterWith(t, exemptAll{})
	grant := func(user string, ttl time.Duration) {
		lease, op := sessionOf(c.lastProposal+1), wire.SessionOp{Kind: wire.SessionGrantLease, TTLMillis: uint64(ttl.Milliseconds())}
		c.propose(0, epaxos.Request{Session: lease, Payload: wire.AppendSessionOp(nil, &op), User: user}, nil)
		c.runFor(0)
		txn := wire.Op{Kind: wire.OpTxn}
		for i := range wideKeys {
			txn.Then = append(txn.Then, putWithLease(fmt.Sprint(user[:1], "/", lease, i), lease))
		}
		c.proposeAs(user, txn)
		c.runFor(0)
	}
	for range leasesOfEve {
		grant("eve", time.Second)
	}
	grant("bob", 25*time.Second) // by then, the repeated expiries of eve fill a window
	store.stuck = true
	c.proposeAs("eve", scanOfEve)
	c.runBusyFor(27 * time.Second)
	require.Equal(t, leasesOfEve, c.nodes[0].Status().Leases, "violation of progress: the lease of bob has not expired")
}

// Rule U15: the end of a lease is proposed again and again while it waits. This must neither fill the queue nor keep the
// leases of others from ending.
func TestRepeatedExpiriesLeaveRoomForOthers(t *testing.T) {
	const leasesOfEve = 200
	c, store := newStuckCluster(t)
	grant := func(user string, ttl time.Duration) {
		lease, op := sessionOf(c.lastProposal+1), wire.SessionOp{Kind: wire.SessionGrantLease, TTLMillis: uint64(ttl.Milliseconds())}
		c.propose(0, epaxos.Request{Session: lease, Payload: wire.AppendSessionOp(nil, &op), User: user}, nil)
		c.runFor(0)
		c.proposeAs(user, putWithLease(fmt.Sprint(user[:1], "/", lease), lease))
		c.runFor(0)
	}
	for range leasesOfEve {
		grant("eve", time.Second)
	}
	grant("bob", 80*time.Second)
	store.stuck = true
	c.proposeAs("eve", scanOfEve)
	c.runBusyFor(90 * time.Second)
	status := c.nodes[0].Status()
	require.LessOrEqual(t, status.Stats.Queued, epaxos.DefaultLimits().Queue/16+1, "violation of boundedness")
	require.Equal(t, leasesOfEve, status.Leases, "violation of progress: the lease of bob has not ended")
}

// Rule U15: a user has few clean-ups in flight. The others follow later, and do not hold up those of other users.
func TestCleanUpsOfAUserWaitForEachOther(t *testing.T) {
	const leasesOfEve = 8
	c, store := newStuckCluster(t)
	grant := func(user string) epaxos.SessionID {
		lease, op := sessionOf(c.lastProposal+1), wire.SessionOp{Kind: wire.SessionGrantLease, TTLMillis: 3_600_000}
		c.propose(0, epaxos.Request{Session: lease, Payload: wire.AppendSessionOp(nil, &op), User: user}, nil)
		c.runFor(0)
		return lease
	}
	// detach leaves a list half full of keys that the lease no longer has.
	detach := func(user string, lease epaxos.SessionID) {
		txn := wire.Op{Kind: wire.OpTxn}
		for i := range wire.LeaseKeysMax / 2 {
			key := fmt.Sprint(user[:1], "/", lease, i)
			txn.Then = append(txn.Then, putWithLease(key, lease), putWithLease(key, epaxos.SessionID{}))
		}
		c.proposeAs(user, txn)
	}
	listed := func(lease epaxos.SessionID) uint64 {
		session, _, err := c.nodes[0].State().Session(lease)
		require.NoError(t, err)
		return session.KeyCount
	}
	var leases []epaxos.SessionID
	for range leasesOfEve {
		leases = append(leases, grant("eve"))
	}
	leaseOfBob := grant("bob")
	for _, lease := range leases {
		detach("eve", lease)
	}
	store.stuck = true
	c.proposeAs("eve", scanOfEve)
	c.runBusyFor(time.Second)
	detach("bob", leaseOfBob)
	c.runBusyFor(time.Second)
	require.Equal(t, 1+2, c.nodes[0].Status().Stats.InFlight, "violation of boundedness: the scan and the inspections")
	require.Zero(t, listed(leaseOfBob), "violation of progress")

	store.stuck = false
	c.runFor(time.Second)
	for _, lease := range leases {
		require.Zero(t, listed(lease), "violation of progress")
	}
}

// pausedEve is a throttle that always pauses eve.
type pausedEve struct{}

func (pausedEve) Charge(string, time.Duration) {}
func (pausedEve) Paused(user string) bool      { return user == "eve" }
func (pausedEve) MayPause(user string) bool    { return user == "eve" }

// Rule U15: a pause slows down the expiry of many keys and large leases, but does not stop it, or delay a lock.
func TestExpiriesOfAPausedUserAreSlow(t *testing.T) {
	const leases, keysPerLease = 20, 16
	c := newTestCluster(t, 1)
	c.configs[0].Throttle = pausedEve{}
	c.start(0)
	c.runFor(time.Second)
	c.setUser(wire.User{Name: "eve", Write: []string{"e/"}})
	grant := func() epaxos.SessionID {
		lease, op := sessionOf(c.lastProposal+1), wire.SessionOp{Kind: wire.SessionGrantLease, TTLMillis: 2000}
		c.propose(0, epaxos.Request{Session: lease, Payload: wire.AppendSessionOp(nil, &op), User: "eve"}, nil)
		c.runFor(0)
		return lease
	}
	key := func(kind, i int) string { return fmt.Sprintf("e/%d/%04000d", kind, i) }
	for i := range leases {
		lease := grant()
		for j := i * keysPerLease; j < (i+1)*keysPerLease; j++ {
			c.proposeAs("eve", putWithLease(key(0, j), lease))
			c.proposeAs("eve", withTTL(wire.OpPut, key(1, j), 2*time.Second))
			c.runFor(0)
		}
	}
	c.runFor(time.Second)
	c.proposeAs("eve", putWithLease("e/lock", grant()))
	c.runFor(2200 * time.Millisecond)
	require.False(t, c.exists(0, "e/lock"))
	remainingLeases := func() (count int) {
		for i := range leases {
			if c.exists(0, key(0, i*keysPerLease)) {
				count++
			}
		}
		return count
	}
	require.NotZero(t, c.nodes[0].Status().ExpiringKeys)
	require.NotZero(t, remainingLeases())
	c.runFor(5 * time.Second)
	require.Zero(t, c.nodes[0].Status().ExpiringKeys+remainingLeases())
}
