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
