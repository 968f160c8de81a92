package replica_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/replica/ttl"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/hostile"
	"github.com/epaxos/epaxos/verification/longtest"
)

func withTTL(kind wire.OpKind, key string, ttl time.Duration) wire.Op {
	return wire.Op{
		Kind: kind, Key: []byte(key), Value: []byte("1"), Delta: 1, Expiry: wire.Expiry{TTLMillis: uint64(ttl.Milliseconds())},
	}
}

// newExpiryCluster returns three replicas whose wall clocks are wrong by c.clockErrors.
func newExpiryCluster(t *testing.T, config ttl.Config) *testCluster {
	c := newTestCluster(t, 3)
	for i := range c.nodes {
		config.WallClock = func(now time.Duration) time.Duration { return 1e9*time.Second + now + c.clockErrors[i] }
		c.configs[i].Expiry = config
		c.crash(i)
	}
	c.exchangeHellos()
	c.runFor(2 * time.Second)
	return c
}

// checkExpiresIn checks that a key is deleted after the given simulated time, give or take a few ticks.
func (c *testCluster) checkExpiresIn(key string, d time.Duration) {
	c.t.Helper()
	c.runFor(d - 100*time.Millisecond)
	if !c.exists(2, key) {
		c.t.Fatalf("violation of linearizability: key %q expired in less than %v", key, d)
	}
	c.runFor(300 * time.Millisecond)
	if c.exists(2, key) {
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
		{"the first voter restarts", wire.OpPut, func(c *testCluster) { c.crash(0); c.exchangeHellos() }, 3},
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
			test.then(c)
			if test.left > 0 {
				c.checkExpiresIn("k", test.left*time.Second)
			} else {
				c.runFor(10 * time.Second)
				if !c.exists(2, "k") {
					t.Error("violation of linearizability: the key has expired")
				}
			}
			if n := c.nodes[2].Status().ExpiringKeys; n > 0 {
				t.Errorf("violation of boundedness: %d timers are left", n)
			}
		})
	}
}

// restartAll stops all replicas for some time.
func (c *testCluster) restartAll(downtime time.Duration) {
	c.now += downtime
	for i := range c.nodes {
		c.crash(i)
	}
	c.exchangeHellos()
}

func TestRollingRestartDoesNotExtendATTL(t *testing.T) {
	c := newExpiryCluster(t, ttl.Config{})
	c.execute(1, withTTL(wire.OpPut, "k", 10*time.Second))
	for i := range c.nodes {
		c.runFor(2 * time.Second)
		c.crash(i)
		c.exchangeHellos()
	}
	c.checkExpiresIn("k", 4*time.Second)
}

// A key gets a TTL of 10 s at the second replica. All replicas stop after 2 s, and start again after another 3 s.
func TestTTLAfterARestartOfAllReplicas(t *testing.T) {
	type offsets = [3]time.Duration
	const h = time.Hour
	for _, test := range []struct {
		name          string
		before, after offsets // the errors of the wall clocks
		left          time.Duration
		disagree      bool
	}{
		{"right clocks", offsets{}, offsets{}, 5, false},
		{"the writer is behind", offsets{0, -h, 0}, offsets{}, 5, false},
		{"the writer is ahead", offsets{0, h, 0}, offsets{}, 5, false},
		{"the first voter jumps ahead", offsets{}, offsets{h, 0, 0}, 5, false},
		{"the first voter jumps a little", offsets{}, offsets{time.Second, 0, 0}, 5, false},
		{"the first voter jumps back", offsets{}, offsets{-h, 0, 0}, 5, false},
		{"no majority at the write", offsets{-h, -2 * h, 0}, offsets{}, 10, false},
		{"no majority after the restart", offsets{}, offsets{h, 2 * h, 0}, 10, true},
		{"all clocks jump back", offsets{}, offsets{-h, -h, -h}, 10, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := newExpiryCluster(t, ttl.Config{})
			c.clockErrors = test.before
			c.runFor(2 * time.Second)
			c.execute(1, withTTL(wire.OpPut, "k", 10*time.Second))
			c.runFor(2 * time.Second)
			c.clockErrors = test.after
			c.restartAll(3 * time.Second)
			c.checkExpiresIn("k", test.left*time.Second)
			require.Equal(t, test.disagree, c.nodes[0].Status().ClocksDisagree)
		})
	}
}

// A write must get the start of its TTL even if its replica has not read the other clocks lately.
func TestTTLAfterAnOutageSurvivesARestart(t *testing.T) {
	for name, outage := range map[string]func(*testCluster){
		"restart": func(c *testCluster) { c.restartAll(0) },
		"partition": func(c *testCluster) {
			c.drop = func(epaxos.Envelope) bool { return true }
			c.runFor(6 * time.Second)
			c.drop = nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newExpiryCluster(t, ttl.Config{})
			outage(c)
			c.awaitResult(c.submitOp(1, withTTL(wire.OpPut, "k", 8*time.Second), 0))
			c.runFor(4 * time.Second)
			c.restartAll(0)
			c.checkExpiresIn("k", 4*time.Second)
		})
	}
}

func TestWallClocksDoNotAffectRunningReplicas(t *testing.T) {
	c := newExpiryCluster(t, ttl.Config{})
	for _, by := range []time.Duration{time.Hour, -time.Hour} {
		c.execute(1, withTTL(wire.OpPut, "before", 5*time.Second))
		c.clockErrors = [3]time.Duration{by, by, by}
		c.checkExpiresIn("before", 5*time.Second)
		c.execute(1, withTTL(wire.OpPut, "after", 5*time.Second))
		c.checkExpiresIn("after", 5*time.Second)
	}
}

// The first voter is cut off while a key is written. It must still be the one that deletes the key on time.
func TestVoterThatWasBehindKnowsTheTimeLeft(t *testing.T) {
	c := newExpiryCluster(t, ttl.Config{})
	c.drop = func(e epaxos.Envelope) bool { return e.From == 1 || e.To == 1 }
	c.execute(1, withTTL(wire.OpPut, "k", 20*time.Second))
	c.runFor(15 * time.Second)
	c.drop = nil
	c.checkExpiresIn("k", 5*time.Second)
}

// A request has a start that is far too early, as after a pause of its replica. Voters that are up to date ignore it.
func TestEarlyStartDoesNotAffectRunningReplicas(t *testing.T) {
	c := newExpiryCluster(t, ttl.Config{})
	c.clockErrors = [3]time.Duration{-time.Hour, -time.Hour, -time.Hour}
	c.runFor(2 * time.Second)
	c.submitOp(1, withTTL(wire.OpPut, "k", 5*time.Second), 0)
	c.clockErrors = [3]time.Duration{}
	c.now += 50 * time.Millisecond
	for _, i := range []int{0, 2} { // the others agree on the new time before they see the write
		c.nodes[i].Tick(c.now)
	}
	for range 3 {
		c.turn(0)
		c.turn(2)
	}
	c.checkExpiresIn("k", 5*time.Second)
}

func TestRangeDoesNotDelayOtherOverdueKeys(t *testing.T) {
	longtest.Slow(t)
	c := newExpiryCluster(t, ttl.Config{})
	c.putExpiring(40*wire.TimersPerExpireMax, time.Second)
	c.execute(0, withTTL(wire.OpPut, "z", time.Second))
	c.now += 2 * time.Second
	c.submitOp(2, wire.Op{Kind: wire.OpRange, End: []byte("a")}, wire.SessionConsistency)
	get := c.submitOp(2, wire.Op{Kind: wire.OpGet, Key: []byte("z")}, wire.SessionConsistency)
	for c.answers[get].Proposal == 0 {
		for i := range c.nodes {
			c.turn(i)
		}
	}
	require.Greater(t, c.nodes[2].Status().ExpiringKeys, 20*wire.TimersPerExpireMax)
}

// Rule U2.
func TestForbiddenReadDeletesNoOverdueKey(t *testing.T) {
	c := newExpiryCluster(t, ttl.Config{})
	c.setUser(wire.User{Name: "eve", Read: []string{"other/"}})
	c.putExpiring(40*wire.TimersPerExpireMax, time.Second)
	c.execute(0, withTTL(wire.OpPut, "p/a", time.Second))
	c.now += 2 * time.Second
	list := c.list(2, "eve")
	for range 10 {
		for i := range c.nodes {
			c.turn(i)
		}
	}
	require.Equal(t, state.Forbidden, c.mustAnswer(list).Status)
	require.Equal(t, 40*wire.TimersPerExpireMax+1, c.nodes[2].Status().ExpiringKeys, "a forbidden read has caused a command")
}

func TestWaitingReadIsNotDecodedAgain(t *testing.T) {
	c := newExpiryCluster(t, ttl.Config{})
	c.setUser(wire.User{Name: "eve", Read: []string{"p/"}})
	c.execute(0, withTTL(wire.OpPut, "p/a", time.Second))
	c.now += 2 * time.Second
	const gets = 1000
	op := wire.Op{Kind: wire.OpTxn, Then: slices.Repeat([]wire.Op{{Kind: wire.OpGet, Key: []byte("p/a")}}, gets)}
	read := replica.Request{Proposal: 1000, User: "eve", Payload: wire.AppendOp(nil, &op), Consistency: wire.SessionConsistency}
	read.Footprint, _ = kv.Machine{}.Footprint(read.Payload)
	require.NoError(t, c.nodes[2].Read(c.now, read))
	c.drop = func(epaxos.Envelope) bool { return true }
	for range 2 { // they propose the delete
		c.turn(2)
	}
	require.Less(t, hostile.AllocatedBytes(func() { c.turn(2) }), 32*gets)
	require.NotContains(t, c.answers, read.Proposal)
}

// putExpiring writes the keys "0", "1" and so on with a TTL.
func (c *testCluster) putExpiring(keys int, ttl time.Duration) {
	const keysPerTxn = 128
	for first := 0; first < keys; first += keysPerTxn {
		txn := wire.Op{Kind: wire.OpTxn}
		for i := range keysPerTxn {
			txn.Then = append(txn.Then, withTTL(wire.OpPut, fmt.Sprint(first+i), ttl))
		}
		c.execute(2, txn)
	}
}

// Rule E8. The key "z" is the last one of a backlog that takes several ticks to load and to delete.
func TestOverdueKeyIsDeletedFirst(t *testing.T) {
	longtest.Slow(t)
	get := wire.Op{Kind: wire.OpGet, Key: []byte("z")}
	for name, request := range map[string]struct {
		op          wire.Op
		consistency wire.Consistency // for reads
	}{
		"read":         {get, wire.Linearizable},
		"session read": {get, wire.SessionConsistency},
		"range":        {wire.Op{Kind: wire.OpRange, Key: []byte("y")}, wire.Linearizable},
		"expire":       {op: withTTL(wire.OpExpire, "z", time.Hour)},
	} {
		for _, restart := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, restart %v", name, restart), func(t *testing.T) {
				c := newExpiryCluster(t, ttl.Config{})
				c.putExpiring(5*8*wire.TimersPerExpireMax, 2*time.Second)
				c.execute(0, withTTL(wire.OpPut, "z", 3*time.Second))
				c.runFor(time.Second)
				c.now += 3 * time.Second
				if restart {
					c.restartAll(0)
				}
				result := c.awaitResult(c.submitOp(2, request.op, request.consistency))
				require.False(t, result.Found || len(result.Pairs) > 0, "violation of linearizability: the request has seen an expired key")
				require.NotZero(t, c.nodes[2].Status().ExpiringKeys, "the request has waited for the backlog")
			})
		}
	}
}

// newTimedCluster returns a cluster with overdue keys. At its first replica, any measured work takes a millisecond.
func newTimedCluster(t *testing.T, overdueKeys ...string) *testCluster {
	c, elapsed := newTestCluster(t, 3), time.Duration(0)
	c.configs[0].Stopwatch = func() time.Duration { elapsed += time.Millisecond; return elapsed }
	c.crash(0)
	c.exchangeHellos()
	for _, key := range overdueKeys {
		c.execute(0, withTTL(wire.OpPut, key, time.Second))
	}
	c.now += 2 * time.Second
	return c
}

// submitPuts submits puts, and returns the last one.
func (c *testCluster) submitPuts(key string, count int) (last epaxos.ProposalID) {
	payload := wire.AppendOp(nil, &wire.Op{Kind: wire.OpPut, Key: []byte(key)})
	footprint, err := kv.Machine{}.Footprint(payload)
	require.NoError(c.t, err)
	for range count {
		last = c.propose(0, epaxos.Request{Payload: payload}, footprint)
	}
	return last
}

// One delete can release thousands of requests.
func TestRequestsThatWaitForAnOverdueKeyTakeSeveralTurns(t *testing.T) {
	const count = 100
	c := newTimedCluster(t, "k")
	n, last := c.nodes[0], c.submitPuts("k", count)
	require.Equal(t, count, n.Queued())
	for n.Queued() == count {
		c.turn(1)
		c.turn(0)
	}
	require.Greater(t, n.Queued(), count-epaxos.DefaultLimits().InFlightPerKey,
		"violation of boundedness: the turn is too long")
	c.runFor(0)
	c.mustAnswer(last)
}

// After each tick, the waiting requests need another check, which can take several turns.
func TestRequestPassesThoseThatKeepWaitingForAnOverdueKey(t *testing.T) {
	for _, ticks := range []bool{false, true} {
		c := newTimedCluster(t, "stuck", "k")
		n := c.nodes[0]
		c.submitPuts("k", 1)
		c.turn(0)
		c.turn(0)
		c.turn(1) // votes for the delete of k; no later one gets a vote
		c.submitPuts("stuck", 50)
		c.submitPuts("k", 1)
		for i := 0; i < 20 && n.Busy(); i++ {
			c.turn(0)
			if ticks {
				n.Tick(c.now)
			}
		}
		require.Equal(t, 50, n.Queued(), "violation of progress: the last request is never checked")
	}
}

// submitOp submits a read or a write without running a turn.
func (c *testCluster) submitOp(i int, op wire.Op, consistency wire.Consistency) epaxos.ProposalID {
	payload := wire.AppendOp(nil, &op)
	footprint, err := kv.Machine{}.Footprint(payload)
	require.NoError(c.t, err)
	if !footprint.ReadsOnly() {
		return c.propose(i, epaxos.Request{Payload: payload}, footprint)
	}
	c.lastProposal++
	read := replica.Request{Proposal: c.lastProposal, Payload: payload, Footprint: footprint, Consistency: consistency}
	require.NoError(c.t, c.nodes[i].Read(c.now, read))
	return c.lastProposal
}

// awaitResult runs the cluster until a request has its result.
func (c *testCluster) awaitResult(id epaxos.ProposalID) wire.Result {
	c.runFor(0)
	for end := c.now + time.Second; c.answers[id].Proposal == 0 && c.now < end; {
		c.runFor(50 * time.Millisecond)
	}
	a := c.mustAnswer(id)
	require.False(c.t, a.Aborted, a.Cause)
	if a.Snapshot != nil {
		defer a.Snapshot.Close()
		everything := epaxos.Footprint{{Mode: epaxos.Read, Range: true}}
		var err error
		a.Result, err = state.Query(a.Snapshot, a.Unsaved, state.NewMachine(kv.Machine{}), everything, wire.Format,
			wire.AppendOp(nil, &wire.Op{Kind: wire.OpRange, Key: []byte("y")}))
		require.NoError(c.t, err)
	}
	result, err := wire.DecodeResult(a.Result)
	require.NoError(c.t, err)
	return result
}

// Without a quorum, an overdue key cannot be deleted. Only stale reads show it, and writes can still be cancelled.
func TestOverdueKeyWithoutAQuorum(t *testing.T) {
	c := newExpiryCluster(t, ttl.Config{})
	c.execute(0, withTTL(wire.OpPut, "k", time.Second))
	c.drop = func(epaxos.Envelope) bool { return true }
	c.runFor(2 * time.Second)
	get := wire.Op{Kind: wire.OpGet, Key: []byte("k")}
	read := c.submitOp(2, get, wire.SessionConsistency)
	write := c.submitOp(2, withTTL(wire.OpPut, "k", 0), 0)
	require.True(t, c.awaitResult(c.submitOp(2, get, wire.Stale)).Found)
	require.NotContains(t, c.answers, read)
	require.True(t, c.nodes[2].Cancel(write))
	c.drop = nil
	c.runFor(10 * time.Second)
	require.False(t, c.awaitResult(read).Found)
	require.False(t, c.exists(2, "k"))
}

// Many keys must expire in a few commands of one replica, also if it needs several ticks to read their timers.
func TestExpiryIsBatched(t *testing.T) {
	c := newExpiryCluster(t, ttl.Config{})
	const keys = 20 * wire.TimersPerExpireMax
	c.putExpiring(keys, 2*time.Second)
	c.crash(0)
	c.exchangeHellos()
	c.runFor(5 * time.Second)
	if s := c.nodes[1].Status(); s.ExpiringKeys > 0 || s.HighestSlots[0] > keys/wire.TimersPerExpireMax+1 || s.HighestSlots[1] > 0 {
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
	if err := c.nodes[0].Propose(c.now, newRequest(1000, request, footprint)); !errors.Is(err, ttl.ErrTooMany) {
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
		c.runFor(0)
		if c.mustAnswer(id).Status != state.Executed {
			t.Fatal(c.mustAnswer(id).Status)
		}
	}
	if got := c.execute(0, wire.Op{Kind: wire.OpGet, Key: []byte("k")}).Value; string(got) != "1" {
		t.Errorf("violation of once: got %q, want 1", got)
	}
}

// putDated puts a key with a TTL at a replica, from a client whose clock is wrong by clockError.
func (c *testCluster) putDated(i int, key string, ttl, clockError time.Duration) epaxos.ProposalID {
	op, sentAt := withTTL(wire.OpPut, key, ttl), uint64((1e9*time.Second + c.now + clockError).Milliseconds())
	op.Expiry.AtUnixMillis = sentAt + op.Expiry.TTLMillis
	payload := wire.AppendOp(nil, &op)
	footprint, err := kv.Machine{}.Footprint(payload)
	require.NoError(c.t, err)
	return c.propose(i, epaxos.Request{Payload: payload, UnixMillis: sentAt}, footprint)
}

// A replica cannot notice that its machine was paused. For it, the rest of the world has jumped ahead.
func TestPausedMachineDeletesNoKeyEarly(t *testing.T) {
	for _, pause := range []time.Duration{time.Second, 25 * time.Second} {
		c := newExpiryCluster(t, ttl.Config{})
		c.clockErrors = [3]time.Duration{0, pause, pause}
		c.awaitResult(c.putDated(0, "k", 30*time.Second, pause))
		c.runFor(2 * time.Second)
		c.restartAll(0)
		c.checkExpiresIn("k", 28*time.Second)
	}
}

func TestWrongClockOfAClientChangesNoExpiry(t *testing.T) {
	for _, clockError := range []time.Duration{0, time.Minute, -time.Hour} {
		c := newExpiryCluster(t, ttl.Config{})
		end := 1e9*time.Second + c.now + 30*time.Second
		c.awaitResult(c.putDated(0, "k", 30*time.Second, clockError))
		result := c.awaitResult(c.submitOp(1, wire.Op{Kind: wire.OpGet, Key: []byte("k")}, wire.Linearizable))
		require.InDelta(t, end.Milliseconds(), result.ExpiresAt, 100)
		c.runFor(2 * time.Second)
		c.restartAll(0)
		c.checkExpiresIn("k", 28*time.Second)
	}
}
