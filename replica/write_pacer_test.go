package replica_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
	"github.com/epaxos/epaxos/storage"
)

// outrunCluster has a third replica that has just returned, and needs five seconds for the values of eve.
type outrunCluster struct {
	*testCluster
	lastAppend  [2]epaxos.ProposalID
	appendCount int
}

const outrunKeyCount = 50

func newOutrunCluster(t *testing.T) *outrunCluster {
	c := &outrunCluster{testCluster: newRenewingCluster(t, 3)}
	c.transfer = replica.TransferConfig{ChunkBytes: valueBytes, BytesPerSecond: 20 * valueBytes}
	for i := range c.configs {
		c.configs[i].Throttle = &switchedThrottle{}
	}
	c.restartAll(0)
	c.setUser(wire.User{Name: "eve", Write: []string{"key", "b/shared"}})
	c.setUser(wire.User{Name: "bob", Write: []string{"b"}})
	c.putKeys(outrunKeyCount, string(make([]byte, 2*valueBytes)))
	c.isolate(3)
	c.appendFor(5 * time.Second)
	c.drop = nil
	c.exchangeHellos()
	return c
}

// appendFor lets eve rewrite up to 20 values per second at each of two replicas. It returns how many she has begun.
func (c *outrunCluster) appendFor(d time.Duration) int {
	before := c.appendCount
	for end := c.now + d; c.now < end; c.runFor(50 * time.Millisecond) {
		for i, id := range c.lastAppend {
			c.nodes[i].HoldUsers(c.now, nil)
			if _, answered := c.answers[id]; answered || id == 0 {
				c.appendCount++
				key := fmt.Appendf(nil, "key%03d", c.appendCount%outrunKeyCount)
				c.lastAppend[i] = c.proposeAtAs(i, "eve", wire.Op{Kind: wire.OpAppend, Key: key})
			}
		}
	}
	return c.appendCount - before
}

// Rule U20.
func TestUserCannotOutrunATransfer(t *testing.T) {
	c := newOutrunCluster(t)
	c.appendFor(4 * time.Second)
	require.InDelta(t, 12, c.appendFor(4*time.Second), 4, "violation of boundedness: eve must get a third of the rate")
	id := c.proposeAtAs(0, "bob", wire.Op{Kind: wire.OpPut, Key: []byte("b")})
	c.runFor(200 * time.Millisecond)
	c.mustAnswer(id)

	c.appendFor(30 * time.Second)
	require.Equal(t, c.epochs()[0], c.epochs()[2], "violation of progress: the third replica is still behind")
	require.Greater(t, c.appendFor(time.Second), 30, "violation of progress: eve is still limited")
}

// Rule U20: a receiver that hangs or has a full disk must not limit the writes for long.
func TestStuckTransferLimitsNobody(t *testing.T) {
	c := newOutrunCluster(t)
	c.appendFor(4 * time.Second)
	c.isolate(3)
	require.Less(t, c.appendFor(2*time.Second), 10)
	c.appendFor(20 * time.Second)
	require.Greater(t, c.appendFor(2*time.Second), 20, "violation of progress: eve is still limited")
}

// Rule U20: requests on one key share a command (rule L6), but not its cost.
func TestUsersPayForTheirOwnWrites(t *testing.T) {
	c := newOutrunCluster(t)
	c.runFor(4 * time.Second)
	small := wire.Op{Kind: wire.OpPut, Key: []byte("b/shared")}
	for range 17 {
		c.proposeAtAs(0, "bob", small)
	}
	for range 10 {
		c.proposeAtAs(0, "eve", wire.Op{Kind: wire.OpPut, Key: small.Key, Value: make([]byte, 2*valueBytes)})
	}
	c.appendFor(time.Second / 2)
	id := c.proposeAtAs(0, "bob", small)
	c.appendFor(time.Second / 2)
	c.mustAnswer(id)
}

// laggingStore is a store whose compactions have fallen behind.
type laggingStore struct {
	storage.Store
	rate int
}

func (s *laggingStore) WriteRateMax() int { return s.rate }

// putsOfEve lets eve send up to 20 transactions of 200 KiB per second to the first replica, and counts them. Each
// overwrites short values that are not saved yet, and empties a large one.
func (c *testCluster) putsOfEve(d time.Duration) (count int) {
	var last epaxos.ProposalID
	for end := c.now + d; c.now < end; c.runFor(50 * time.Millisecond) {
		c.nodes[0].HoldUsers(c.now, nil)
		if _, answered := c.answers[last]; answered || last == 0 {
			c.proposeAtAs(0, "eve", wire.Op{Kind: wire.OpPut, Key: []byte("elarge"), Value: make([]byte, 210<<10)})
			for _, valueBytes := range []int{1, 1870} {
				op := wire.Op{Kind: wire.OpTxn}
				if valueBytes > 1 {
					op.Then = append(op.Then, wire.Op{Kind: wire.OpPut, Key: []byte("elarge")})
				}
				for i := range 100 {
					key := fmt.Appendf(nil, "e%d/%d", c.now, i)
					op.Then = append(op.Then, wire.Op{Kind: wire.OpPut, Key: key, Value: make([]byte, valueBytes)})
				}
				last = c.proposeAtAs(0, "eve", op)
			}
			count++
		}
	}
	return count
}

// Rule U21.
func TestWritersYieldToALaggingStore(t *testing.T) {
	for name, test := range map[string]struct {
		lagging, rate int
		suspected     bool
		want, limit   int
	}{
		"own store":                  {0, 100 << 10, false, 2, 100 << 10},
		"another voter":              {2, 1 << 20, false, 20, 1 << 20},
		"another voter is very slow": {2, 1, false, 5, 256 << 10},
		"a suspected voter":          {2, 1, true, 80, 0},
	} {
		t.Run(name, func(t *testing.T) {
			c := newLaggingCluster(t, test.lagging)
			c.store.rate = test.rate
			c.nodes[0].Suspect(c.now, 3, test.suspected)
			c.putsOfEve(time.Second)
			require.InDelta(t, test.want, c.putsOfEve(4*time.Second), 1+float64(test.want)/10,
				"violation of boundedness: eve must get the rate")
			require.Equal(t, test.limit, c.nodes[0].Status().WriteRateMax)
			id := c.proposeAtAs(0, "bob", wire.Op{Kind: wire.OpPut, Key: []byte("b")})
			c.runFor(200 * time.Millisecond)
			c.mustAnswer(id)

			c.store.rate = 0
			require.Greater(t, c.putsOfEve(2*time.Second), 10, "violation of progress: eve is still limited")
		})
	}
}

// laggingCluster has the users eve and bob. The store of one replica asks for a rate once the test sets one.
type laggingCluster struct {
	*testCluster
	store *laggingStore
}

func newLaggingCluster(t *testing.T, lagging int) *laggingCluster {
	c := &laggingCluster{testCluster: newTestCluster(t, 3)}
	c.store = &laggingStore{Store: c.stores[lagging]}
	c.configs[lagging].Store = c.store
	for i := range c.configs {
		c.configs[i].Throttle = &switchedThrottle{}
		c.start(i)
	}
	c.exchangeHellos()
	c.setUser(wire.User{Name: "eve", Write: []string{"e"}})
	c.setUser(wire.User{Name: "bob", Write: []string{"b"}})
	c.runFor(time.Second)
	return c
}

// runWithHolds is like runFor, but also updates the holds of the replicas.
func (c *laggingCluster) runWithHolds(d time.Duration) {
	for end := c.now + d; c.now < end; c.runFor(10 * time.Millisecond) {
		for _, n := range c.nodes {
			n.HoldUsers(c.now, nil)
		}
	}
}

// Rule U21: a user can store up any number of deletes. Their debt must not stop its other requests.
func TestExpiriesYieldToALaggingStore(t *testing.T) {
	const keyCount, ttl = 1000, 3 * time.Second
	c := newLaggingCluster(t, 0)
	for i := range keyCount {
		c.proposeAtAs(0, "eve", withTTL(wire.OpPut, fmt.Sprintf("e/%04000d", i), ttl))
		c.runFor(0)
	}
	c.proposeAtAs(0, "eve", withTTL(wire.OpPut, "e/code", ttl+time.Second))
	c.store.rate = 32 << 10 // less than a hold spares, so it does not end
	c.runWithHolds(ttl + 4*time.Second)
	require.Greater(t, c.nodes[0].Status().ExpiringKeys, keyCount/2, "violation of boundedness: expiries ignore the rate")

	put := c.proposeAtAs(0, "eve", wire.Op{Kind: wire.OpPut, Key: []byte("e/other")})
	overduePut := c.proposeAtAs(0, "eve", wire.Op{Kind: wire.OpPut, Key: []byte("e/code")})
	c.runWithHolds(100 * time.Millisecond)
	require.Contains(t, c.answers, put, "violation of progress: the expiries hold their user")
	c.runWithHolds(time.Second)
	require.Contains(t, c.answers, overduePut, "violation of progress: an overdue key waits behind the backlog")

	c.store.rate = 0
	c.runWithHolds(5 * time.Second)
	require.Zero(t, c.nodes[0].Status().ExpiringKeys)
}

// Rule U21: the store moves other values, with their keys, to free the space of large ones.
func TestLargeValuesYieldToALaggingStore(t *testing.T) {
	c := newLaggingCluster(t, 0)
	c.store.rate = 32 << 10
	count := 0
	for i := range 40 {
		id := c.proposeAtAs(0, "eve", wire.Op{Kind: wire.OpPut, Key: fmt.Append(nil, "e", i), Value: make([]byte, 512<<10)})
		if c.runWithHolds(100 * time.Millisecond); c.answers[id].Proposal == id {
			count++
		}
	}
	require.Less(t, count, 8, "violation of boundedness: a large value counts like a short one")
}
