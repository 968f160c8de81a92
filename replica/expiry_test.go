package replica_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica/ttl"
)

func withTTL(kind wire.OpKind, key string, ttl time.Duration) wire.Op {
	return wire.Op{
		Kind: kind, Key: []byte(key), Value: []byte("1"), Delta: 1, Expiry: wire.Expiry{TTLMillis: uint64(ttl.Milliseconds())},
	}
}

func newExpiryCluster(t *testing.T, config ttl.Config) *testCluster {
	c := newTestCluster(t, 3)
	for i := range c.nodes {
		c.configs[i].Expiry = config
		c.crash(i)
	}
	c.exchangeHellos()
	c.runFor(time.Second)
	return c
}

// checkExpiresIn checks that a key is deleted after the given simulated time, give or take a few ticks.
func (c *testCluster) checkExpiresIn(key string, d time.Duration) {
	c.t.Helper()
	if c.runFor(d - 100*time.Millisecond); !c.exists(2, key) {
		c.t.Fatalf("violation of linearizability: key %q expired in less than %v", key, d)
	}
	if c.runFor(300 * time.Millisecond); c.exists(2, key) {
		c.t.Fatalf("violation of progress: key %q did not expire in %v", key, d)
	}
}

// A key gets a TTL of 5 s. Each case applies an event 2 s later, and checks how long the key then lives.
func TestExpiry(t *testing.T) {
	do := func(op wire.Op) func(*testCluster) { return func(c *testCluster) { c.execute(2, op) } }
	for _, test := range []struct {
		name  string
		first wire.OpKind
		then  func(*testCluster)
		left  time.Duration // seconds until the key expires; 0 if it never does
	}{
		{"increment", wire.OpPut, do(withTTL(wire.OpIncrement, "k", 0)), 3},
		{"keep", wire.OpPut, do(wire.Op{Kind: wire.OpPut, Key: []byte("k"), Expiry: wire.Expiry{Keep: true}}), 3},
		{"put again", wire.OpPut, do(withTTL(wire.OpPut, "k", 5*time.Second)), 5},
		{"put without a TTL", wire.OpPut, do(withTTL(wire.OpPut, "k", 0)), 0},
		{"expire", wire.OpPut, do(withTTL(wire.OpExpire, "k", time.Second)), 1},
		{"persist", wire.OpAdd, do(withTTL(wire.OpExpire, "k", 0)), 0},
		{"add after put", wire.OpPut, do(withTTL(wire.OpAdd, "k", time.Minute)), 3},
		{"add again", wire.OpAdd, do(withTTL(wire.OpAdd, "k", 5*time.Second)), 3},
		{"add with a longer TTL", wire.OpAdd, do(withTTL(wire.OpAdd, "k", 6*time.Second)), 6},
		{"new epoch", wire.OpPut, func(c *testCluster) { c.reconfigure(1, func(*wire.Members) {}) }, 3},
		{"the first voter restarts", wire.OpPut, func(c *testCluster) { c.crash(0); c.exchangeHellos() }, 4},
		{"the first voter is down", wire.OpPut, func(c *testCluster) {
			c.nodes[0] = nil
			c.nodes[1].Suspect(c.now, 1, true)
			c.nodes[2].Suspect(c.now, 1, true)
		}, 3},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := newExpiryCluster(t, ttl.Config{})
			c.execute(1, withTTL(test.first, "k", 5*time.Second))
			c.runFor(2 * time.Second)
			if test.then(c); test.left > 0 {
				c.checkExpiresIn("k", test.left*time.Second)
			} else if c.runFor(10 * time.Second); !c.exists(2, "k") {
				t.Error("violation of linearizability: the key has expired")
			}
			if n := c.nodes[2].Status().ExpiringKeys; n > 0 {
				t.Errorf("violation of boundedness: %d timers are left", n)
			}
		})
	}
}

// A key must expire even if no replica runs for as long as its TTL (rule E5).
func TestExpirySurvivesRestarts(t *testing.T) {
	c := newExpiryCluster(t, ttl.Config{CheckpointInterval: 4 * time.Second})
	c.execute(1, withTTL(wire.OpPut, "k", 10*time.Second))
	for range 2 {
		c.runFor(5 * time.Second)
		for i := range c.nodes {
			c.crash(i)
		}
		c.exchangeHellos()
	}
	c.checkExpiresIn("k", 2*time.Second)
}

// Many keys must expire in a few commands of one replica, also if it needs several ticks to read their timers.
func TestExpiryIsBatched(t *testing.T) {
	c := newExpiryCluster(t, ttl.Config{})
	const keys = 40 * wire.OpsMax
	for first := 0; first < keys; first += wire.OpsMax {
		txn := wire.Op{Kind: wire.OpTxn}
		for i := range wire.OpsMax {
			txn.Then = append(txn.Then, withTTL(wire.OpPut, fmt.Sprint(first+i), 2*time.Second))
		}
		c.execute(2, txn)
	}
	c.crash(0)
	c.exchangeHellos()
	c.runFor(5 * time.Second)
	if s := c.nodes[1].Status(); s.ExpiringKeys > 0 || s.HighestSlots[0] > keys/wire.TimersMax+1 || s.HighestSlots[1] > 0 {
		t.Errorf("%d keys are left after the commands %v", s.ExpiringKeys, s.HighestSlots)
	}
}

func TestExpiryLimitsItsMemory(t *testing.T) {
	c := newExpiryCluster(t, ttl.Config{MemoryBytes: 1})
	c.execute(0, withTTL(wire.OpPut, "first", time.Second))
	c.execute(0, withTTL(wire.OpPut, "first", time.Second))
	c.execute(0, withTTL(wire.OpPut, "forever", 0))
	second := withTTL(wire.OpPut, "second", time.Second)
	request := epaxos.Request{Payload: wire.AppendOp(nil, &second)}
	footprint, _ := kv.Machine{}.Footprint(request.Payload)
	if err := c.nodes[0].Propose(c.now, 1000, request, footprint); !errors.Is(err, ttl.ErrTooMany) {
		t.Fatalf("a second key with a TTL: got %v, want ttl.ErrTooMany", err)
	}
	c.checkExpiresIn("first", time.Second)
	c.execute(0, second)
}

// A client that repeats a request builds it again, with a later time in its expiry. It must still count as the same
// request.
func TestExpiryOfARepeatedRequest(t *testing.T) {
	c := newExpiryCluster(t, ttl.Config{})
	session := c.openSession(0, time.Hour)
	for at := range uint64(2) {
		op := withTTL(wire.OpAdd, "k", time.Minute)
		op.Expiry.AtUnixMillis = at
		request := epaxos.Request{Session: session, Number: 1, Payload: wire.AppendOp(nil, &op)}
		footprint, _ := kv.Machine{}.Footprint(request.Payload)
		id := c.propose(0, request, state.SessionFootprint(&request, footprint))
		if c.runFor(0); c.mustAnswer(id).Status != state.Executed {
			t.Fatal(c.mustAnswer(id).Status)
		}
	}
	if got := c.execute(0, wire.Op{Kind: wire.OpGet, Key: []byte("k")}).Value; string(got) != "1" {
		t.Errorf("violation of once: got %q, want 1", got)
	}
}
