package replica_test

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// sessionOf creates a session ID. In production, the server chooses a random one.
func sessionOf(id epaxos.ProposalID) epaxos.SessionID {
	var random [12]byte
	binary.BigEndian.PutUint64(random[:], uint64(id))
	return epaxos.NewSessionID(0, random)
}

func (c *testCluster) openSession(i int, ttl time.Duration) epaxos.SessionID {
	c.t.Helper()
	return c.createSession(i, wire.SessionOpen, ttl)
}

func (c *testCluster) grantLease(i int, ttl time.Duration) epaxos.SessionID {
	c.t.Helper()
	return c.createSession(i, wire.SessionGrantLease, ttl)
}

func (c *testCluster) createSession(i int, kind wire.SessionOpKind, ttl time.Duration) epaxos.SessionID {
	c.t.Helper()
	op := wire.SessionOp{Kind: kind, TTLMillis: uint64(ttl.Milliseconds())}
	id := c.proposeSessionOp(i, sessionOf(c.lastProposal+1), op)
	c.runFor(time.Second)
	return c.sessionResult(id).ID
}

func (c *testCluster) sessionResult(id epaxos.ProposalID) wire.SessionResult {
	c.t.Helper()
	result, err := wire.DecodeSessionResult(c.mustAnswer(id).Result)
	require.NoError(c.t, err)
	return result
}

func (c *testCluster) increment(i int, session epaxos.SessionID, number uint64) epaxos.ProposalID {
	c.t.Helper()
	op := wire.Op{Kind: wire.OpIncrement, Key: []byte("n"), Delta: 1}
	request := epaxos.Request{Session: session, Number: number, Payload: wire.AppendOp(nil, &op)}
	own, err := kv.Machine{}.Footprint(request.Payload)
	require.NoError(c.t, err)
	return c.propose(i, request, state.SessionFootprint(&request, own))
}

// Copies of the same request are sent to three replicas. It must take effect only once, even if an epoch ends or
// replicas are restarted.
func TestSessionSurvivesRestartsAndEpochs(t *testing.T) {
	c := newTestCluster(t, 3)
	session := c.openSession(0, time.Hour)
	var copies []epaxos.ProposalID
	for i := range 3 {
		copies = append(copies, c.increment(i, session, 1))
	}
	c.runFor(time.Second)
	c.reconfigure(1, func(m *wire.Members) { m.E = 0 })
	c.runFor(2 * time.Second)
	for i := range c.nodes {
		c.crash(i)
	}
	c.exchangeHellos()
	c.runFor(time.Second)
	copies = append(copies, c.increment(2, session, 1))
	other := c.increment(1, session, 2)
	c.runFor(2 * time.Second)
	first := string(c.mustAnswer(copies[0]).Result)
	for _, id := range copies {
		if got := string(c.mustAnswer(id).Result); got != first {
			t.Errorf("violation of once: copies answer %q and %q", first, got)
		}
	}
	if got := string(c.mustAnswer(other).Result); got == first {
		t.Errorf("the next request answers %q too", got)
	}
}

// A session must expire if its client is silent, and must be kept alive by requests.
func TestSilentSessionExpires(t *testing.T) {
	c := newTestCluster(t, 3)
	silent, heard := c.openSession(0, 5*time.Second), c.openSession(1, 5*time.Second)
	for n := range uint64(6) {
		c.increment(2, heard, n+1)
		c.runFor(3 * time.Second)
	}
	gone, alive := c.increment(1, silent, 1), c.increment(1, heard, 7)
	c.runFor(time.Second)
	if a := c.mustAnswer(gone); a.Status != state.SessionGone {
		t.Errorf("the silent one: %+v", a)
	}
	if a := c.mustAnswer(alive); a.Status != state.Executed {
		t.Errorf("the one that was heard: %+v", a)
	}
}

// If an epoch ends while clients are opening sessions, these must be opened in the next epoch.
func TestSessionsOpenedAcrossAnEpoch(t *testing.T) {
	c := newTestCluster(t, 3)
	c.reconfigure(0, func(m *wire.Members) { m.E = 0 })
	op := wire.SessionOp{Kind: wire.SessionOpen, TTLMillis: 60_000}
	var asked []epaxos.ProposalID
	for range 3 {
		asked = append(asked, c.proposeSessionOp(1, sessionOf(c.lastProposal+1), op))
	}
	c.runFor(5 * time.Second)
	for _, id := range asked {
		a := c.mustAnswer(id)
		if a.Token.Epoch != 2 {
			t.Fatalf("the session was opened in epoch %d: the test shows nothing", a.Token.Epoch)
		}
		if r := c.sessionResult(id); r.NotFound || r.ID != sessionOf(id) {
			t.Errorf("violation of once: session %v: %+v", sessionOf(id), r)
		}
	}
}
