package replica_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/longtest"
)

// execute executes an operation on a replica without advancing the time.
func (c *testCluster) execute(i int, op wire.Op) wire.Result {
	c.t.Helper()
	request := epaxos.Request{Payload: wire.AppendOp(nil, &op)}
	footprint, err := kv.Machine{}.Footprint(request.Payload)
	require.NoError(c.t, err)
	id := c.propose(i, request, footprint)
	c.runFor(0)
	result, err := wire.DecodeResult(c.mustAnswer(id).Result)
	require.NoError(c.t, err)
	return result
}

func putWithLease(key string, lease epaxos.SessionID) wire.Op {
	return wire.Op{Kind: wire.OpPut, Key: []byte(key), Value: []byte("v"), Lease: lease}
}

// proposeSessionOp proposes an operation on a session, in the same way as a server.
func (c *testCluster) proposeSessionOp(i int, session epaxos.SessionID, op wire.SessionOp) epaxos.ProposalID {
	c.t.Helper()
	request := epaxos.Request{Session: session, Payload: wire.AppendSessionOp(nil, &op)}
	return c.propose(i, request, nil)
}

func (c *testCluster) exists(i int, key string) bool {
	c.t.Helper()
	return c.execute(i, wire.Op{Kind: wire.OpGet, Key: []byte(key)}).Found
}

// grantFullLeases returns leases that are granted at the same time, each with as many keys as it may have.
func (c *testCluster) grantFullLeases(count int, ttl time.Duration) (leases []epaxos.SessionID) {
	for range count {
		lease := sessionOf(c.lastProposal + 1)
		c.proposeSessionOp(0, lease, wire.SessionOp{Kind: wire.SessionGrantLease, TTLMillis: uint64(ttl.Milliseconds())})
		txn := wire.Op{Kind: wire.OpTxn}
		for i := range wire.LeaseKeysMax {
			txn.Then = append(txn.Then, putWithLease(fmt.Sprint(len(leases), "/", i), lease))
		}
		require.Equal(c.t, wire.OpOK, c.execute(0, txn).Status)
		leases = append(leases, lease)
	}
	return leases
}

func TestFullLeasesExpireInParts(t *testing.T) {
	const leases = 10
	c := newTestCluster(t, 1)
	c.grantFullLeases(leases, time.Second)
	for c.nodes[0].Status().Leases == leases {
		c.runFor(10 * time.Millisecond)
	}
	require.Equal(t, leases-2, c.nodes[0].Status().Leases, "violation of boundedness: too many keys expire at once")
	c.runFor(time.Second)
	require.Zero(t, c.nodes[0].Status().Leases, "violation of progress: leases are left")
}

func TestSmallLeaseDoesNotWaitForFullOnes(t *testing.T) {
	c := newTestCluster(t, 1)
	c.grantFullLeases(10, time.Second)
	lock := sessionOf(c.lastProposal + 1)
	c.proposeSessionOp(0, lock, wire.SessionOp{Kind: wire.SessionGrantLease, TTLMillis: 1000})
	c.execute(0, putWithLease("lock", lock))
	for c.nodes[0].Status().Leases == 11 {
		c.runFor(10 * time.Millisecond)
	}
	require.False(t, c.exists(0, "lock"), "violation of progress: the lock waits for other leases")
}

func TestSmallLeaseDoesNotWaitForManyLargerOnes(t *testing.T) {
	const leases = 2000
	c := newTestCluster(t, 1)
	for range leases {
		lease, txn := sessionOf(c.lastProposal+1), wire.Op{Kind: wire.OpTxn}
		c.proposeSessionOp(0, lease, wire.SessionOp{Kind: wire.SessionGrantLease, TTLMillis: 1000})
		for i := range 5 {
			txn.Then = append(txn.Then, putWithLease(fmt.Sprint(c.lastProposal, "/", i), lease))
		}
		c.execute(0, txn)
	}
	c.runFor(10 * time.Millisecond)
	lock := sessionOf(c.lastProposal + 1)
	c.proposeSessionOp(0, lock, wire.SessionOp{Kind: wire.SessionGrantLease, TTLMillis: 1000})
	c.execute(0, putWithLease("lock", lock))
	c.runFor(1500 * time.Millisecond)
	require.NotZero(t, c.nodes[0].Status().Leases)
	_, found, err := c.nodes[0].State().Session(lock)
	require.NoError(t, err)
	require.False(t, found, "violation of progress: the lock waits for other leases")
}

func TestOneTickReadsFewSilentLeases(t *testing.T) {
	const leases = 5000
	c := newTestCluster(t, 1)
	for range leases {
		c.proposeSessionOp(0, sessionOf(c.lastProposal+1), wire.SessionOp{Kind: wire.SessionGrantLease, TTLMillis: 1000})
		c.runFor(0)
	}
	c.runFor(100 * time.Millisecond)
	before := c.nodes[0].State().Work()
	c.nodes[0].Tick(c.now + 5*time.Second)
	work := c.nodes[0].State().Work() - before
	require.NotZero(t, work)
	require.Less(t, work, uint64(4*replica.TurnWork))
}

func TestSessionsWithManyRecordsExpireInParts(t *testing.T) {
	const sessions, records = 4, 512
	c := newTestCluster(t, 1)
	c.execute(0, wire.Op{Kind: wire.OpPut, Key: []byte("large"), Value: make([]byte, 100)})
	op := wire.Op{Kind: wire.OpTxn, Then: []wire.Op{{Kind: wire.OpGet, Key: []byte("large")}, {Kind: wire.OpPut, Key: []byte("k")}}}
	payload := wire.AppendOp(nil, &op)
	footprint, err := kv.Machine{}.Footprint(payload)
	require.NoError(t, err)
	for range sessions {
		request := epaxos.Request{Session: sessionOf(c.lastProposal + 1), Payload: payload}
		c.proposeSessionOp(0, request.Session, wire.SessionOp{Kind: wire.SessionOpen, TTLMillis: 1000})
		for request.Number = 1; request.Number <= records; request.Number++ {
			c.propose(0, request, state.SessionFootprint(&request, footprint))
			c.runFor(0)
		}
	}
	for c.nodes[0].Status().Sessions == sessions {
		c.runFor(10 * time.Millisecond)
	}
	require.Equal(t, sessions-2, c.nodes[0].Status().Sessions, "violation of boundedness: too many records go at once")
}

// Each key counts towards the next clean-up, also if one command attaches many.
func TestLeaseDoesNotBecomeFullWithTransactions(t *testing.T) {
	c := newTestCluster(t, 1)
	lease := c.grantLease(0, time.Hour)
	for round := range 100 {
		txn := wire.Op{Kind: wire.OpTxn}
		for i := range 32 {
			txn.Then = append(txn.Then, putWithLease(fmt.Sprint("k", round, "/", i), lease))
		}
		require.Equal(t, wire.OpOK, c.execute(0, txn).Status, "violation of boundedness: the lease is full")
		c.execute(0, wire.Op{Kind: wire.OpDeleteRange, Key: []byte("k"), End: []byte("l")})
	}
}

// Long keys fill a list before it has many, and a full list may have only a few detached ones.
func TestLeaseWithFewDetachedKeysIsCleanedUp(t *testing.T) {
	for _, test := range []struct{ liveKeys, keyBytes int }{{0, wire.KeyBytesMax}, {wire.LeaseKeysMax - 8, 8}} {
		c := newTestCluster(t, 1)
		lease := c.grantLease(0, time.Hour)
		for i := range test.liveKeys {
			c.execute(0, putWithLease(fmt.Sprint("live", i), lease))
		}
		applied := 0
		for i := range 200 {
			key := fmt.Sprintf("%0*d", test.keyBytes, i)
			if c.execute(0, putWithLease(key, lease)).Status == wire.OpOK {
				applied++
			}
			c.execute(0, wire.Op{Kind: wire.OpDelete, Key: []byte(key)})
		}
		require.Greater(t, applied, 32, "violation of progress: the lease stays full: %+v", test)
	}
}

// A transaction that names many leases must not make one turn read the keys of all of them.
func TestCleanUpOfLeasesIsPaced(t *testing.T) {
	longtest.Slow(t)
	const leases = 40
	c := newTestCluster(t, 1)
	c.nodes[0].State().LimitCache(16 << 20) // so that each key is one unit of work
	txn := wire.Op{Kind: wire.OpTxn}
	for _, lease := range c.grantFullLeases(leases, time.Hour) {
		txn.Else = append(txn.Else, putWithLease("unused", lease))
	}
	for range wire.LeaseKeysMax / 8 {
		before := c.nodes[0].State().Work()
		c.submitOp(0, txn, wire.Linearizable)
		c.turn(0)
		require.Less(t, c.nodes[0].State().Work()-before, uint64(leases*wire.LeaseKeysMax/2))
	}
}

// A lease must not become full if keys are attached to it and deleted all the time.
func TestLeaseDoesNotBecomeFull(t *testing.T) {
	c := newTestCluster(t, 3)
	lease := c.grantLease(0, time.Hour)
	for i := range 2 * wire.LeaseKeysMax {
		key := fmt.Sprintf("k%d", i)
		if r := c.execute(i%2, putWithLease(key, lease)); r.Status != wire.OpOK {
			t.Fatalf("violation of boundedness: key %d under a lease that has few: %+v", i+1, r)
		}
		switch i % 3 {
		case 0:
			c.execute(1, wire.Op{Kind: wire.OpDelete, Key: []byte(key)})
		case 1:
			c.execute(2, putWithLease(key, epaxos.SessionID{}))
		case 2:
			if i > 90 { // thirty keys remain
				c.execute(0, wire.Op{Kind: wire.OpTake, Key: []byte(key)})
			}
		}
	}
	id := c.proposeSessionOp(2, lease, wire.SessionOp{Kind: wire.SessionInspect})
	c.runFor(0)
	if r := c.sessionResult(id); len(r.Keys) != 30 {
		t.Errorf("%d keys are attached, want 30: %q", len(r.Keys), r.Keys)
	}
}

// One replica proposes to end a lease while another one attaches a key to it. Neither must take effect partially: the
// key must be deleted after the end has been proposed again.
func TestLeaseCloseRacesWithAttach(t *testing.T) {
	c := newTestCluster(t, 3)
	lease := c.grantLease(0, time.Hour)
	c.execute(0, putWithLease("a", lease))
	payload := wire.AppendOp(nil, new(putWithLease("b", lease)))
	footprint, err := kv.Machine{}.Footprint(payload)
	require.NoError(t, err)
	ends := c.proposeSessionOp(1, lease, wire.SessionOp{Kind: wire.SessionClose}) // this replica knows of one key
	put := c.propose(0, epaxos.Request{Payload: payload}, footprint)
	c.runFor(time.Second)
	result, err := wire.DecodeResult(c.mustAnswer(put).Result)
	require.NoError(t, err)
	ended, attached := c.sessionResult(ends).NotFound, result.Status == wire.OpOK
	if ended == attached || c.exists(2, "a") == ended || c.exists(2, "b") == ended {
		t.Fatalf("violation of once: ended %v, attached %v, a %v, b %v", ended, attached, c.exists(2, "a"), c.exists(2, "b"))
	}
	again := c.proposeSessionOp(1, lease, wire.SessionOp{Kind: wire.SessionClose})
	c.runFor(time.Second)
	if !c.sessionResult(again).NotFound || c.exists(0, "a") || c.exists(0, "b") {
		t.Error("violation of once: a key outlives its lease")
	}
}

// The replica that has proposed to end a silent lease crashes before its message arrives, and so do the replicas that
// would be next. The lease must still end, although its timeout starts again with each restart.
func TestLeaseExpiresDespiteCrashes(t *testing.T) {
	c := newTestCluster(t, 3)
	lease := c.grantLease(0, 4*time.Second)
	c.execute(0, putWithLease("k", lease))
	for range 3 {
		c.runFor(3 * time.Second)
		for i := range c.nodes {
			c.crash(i)
		}
		c.exchangeHellos()
	}
	c.runFor(0)
	if !c.exists(1, "k") {
		t.Error("violation of leases: a lease ended, though no replica has seen it silent for its time")
	}
	c.drop = func(e epaxos.Envelope) bool { return e.From == 1 || e.To == 1 }
	c.runFor(9 * time.Second) // the first replica has proposed the end, but is disconnected
	if c.exists(1, "k") {
		t.Error("violation of progress: a lease waits for a replica that is cut off")
	}
	c.drop = nil
	c.runFor(5 * time.Second)
	if c.exists(0, "k") {
		t.Error("violation of agreement: a key that is gone elsewhere")
	}
}

// A lease must end on time, also if the voter that usually proposes this is down. It may have held a lock for a program
// in the same region.
func TestLeaseEndsOnTime(t *testing.T) {
	c := newTestCluster(t, 3)
	c.runFor(1500 * time.Millisecond)
	granted := c.now
	c.execute(1, putWithLease("k", c.grantLease(1, 20*time.Second)))
	c.nodes[0] = nil
	for _, n := range c.nodes[1:] {
		n.Suspect(c.now, 1, true)
	}
	c.checkExpiresIn("k", granted+20*time.Second-c.now)
}

// Rule T6: an inspection is no sign that the holder of a lease is alive.
func TestInspectionDoesNotRenewLease(t *testing.T) {
	c := newTestCluster(t, 3)
	lease := c.grantLease(0, 4*time.Second)
	c.execute(0, putWithLease("k", lease))
	for i := range 6 {
		c.proposeSessionOp(i%3, lease, wire.SessionOp{Kind: wire.SessionInspect})
		c.runFor(time.Second)
	}
	if c.exists(0, "k") {
		t.Error("violation of leases: inspections keep a lease alive")
	}
}
