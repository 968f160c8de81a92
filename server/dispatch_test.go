package server_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/verification/poll"
)

// startWithoutQuorum returns a replica whose peers have stopped, so that its calls stay in flight.
func startWithoutQuorum(ctx context.Context, t *testing.T) *server.Server {
	c := startCluster(t, 3)
	must(c.Dial(ctx).Get(ctx, "k", clients.AtReplica(1)))(t)
	c.Stop(1)
	c.Stop(2)
	t.Cleanup(c.Servers[0].InjectDataLoss) // Close would wait for the calls
	return c.Servers[0]
}

// propose passes a request to a replica as its gateway does.
func propose(s *server.Server, r gateway.Request, op wire.Op) <-chan gateway.Answer {
	answer := make(chan gateway.Answer, 1)
	r.User, r.Payload = wire.FirstUser, wire.AppendOp(nil, &op)
	s.Proposer().Propose(r, func(a gateway.Answer) { answer <- a })
	return answer
}

// txnOn returns a transaction that applies an operation to n keys.
func txnOn(n int, kind wire.OpKind) wire.Op {
	txn := wire.Op{Kind: wire.OpTxn}
	for i := range n {
		txn.Then = append(txn.Then, wire.Op{Kind: kind, Key: fmt.Append(nil, i)})
	}
	return txn
}

func TestContendedKeysDoNotDelayOtherKeys(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	s, command := startWithoutQuorum(ctx, t), gateway.Request{Kind: wire.RequestCommand}
	for range 600 {
		propose(s, command, txnOn(8, wire.OpPut))
	}
	propose(s, command, wire.Op{Kind: wire.OpPut, Key: []byte("other")})
	poll.Until(t, "the put to overtake the commands on other keys", func() (int, bool) {
		inFlight := s.Status().InFlight
		return inFlight, inFlight > epaxos.DefaultLimits().InFlightPerKey
	})
}

func TestStaleReadsDoNotWaitForOtherReads(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	s, get := startWithoutQuorum(ctx, t), wire.Op{Kind: wire.OpGet, Key: []byte("k")}
	for range 5000 {
		propose(s, gateway.Request{Kind: wire.RequestRead, Consistency: wire.Linearizable}, get)
	}
	select {
	case a := <-propose(s, gateway.Request{Kind: wire.RequestRead, Consistency: wire.Stale}, get):
		if a.Code != wire.CodeOK {
			t.Error(a.Detail)
		}
	case <-ctx.Done():
		t.Error("violation of progress: a stale read waits for a quorum")
	}
}

// Rule U7.
func TestOnlyReadsThatAreProposedAreCharged(t *testing.T) {
	t.Parallel()
	s, read := startCluster(t, 1).Servers[0], gateway.Request{Kind: wire.RequestRead, Consistency: wire.Linearizable}
	poll.Until(t, "a read", func() (string, bool) {
		a := <-propose(s, read, txnOn(2, wire.OpGet))
		return a.Detail, a.Code == wire.CodeOK
	})
	require.False(t, s.HasChargedCommands(wire.FirstUser))
	large := txnOn(20, wire.OpGet)
	for i := range large.Then { // too large for a query
		large.Then[i].Key = fmt.Appendf(nil, "%01000d", i)
	}
	require.Equal(t, wire.CodeOK, (<-propose(s, read, large)).Code)
	require.True(t, s.HasChargedCommands(wire.FirstUser), "violation of boundedness: a proposed read is free")
}

func TestFootprintsCountAsMemory(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	const keys = 100
	for _, r := range []gateway.Request{
		{Kind: wire.RequestCommand},
		{Kind: wire.RequestRead, Consistency: wire.Linearizable},
		{Kind: wire.RequestRead, Consistency: wire.Stale},
	} {
		asked := 0
		r.Reserve = func(bytes int) error {
			asked += bytes
			return gateway.ErrShareExhausted
		}
		a := <-propose(c.Servers[0], r, txnOn(keys, wire.OpGet))
		if asked < 100*keys || a.Code != wire.CodeOverloaded || a.Outcome != wire.OutcomeNotApplied || !a.Retry {
			t.Errorf("kind %d, consistency %d: it asked for %d bytes, and got %+v", r.Kind, r.Consistency, asked, a)
		}
	}
}

// startWithSession starts a single replica, and opens a session there.
func startWithSession(t *testing.T) (*server.Server, epaxos.SessionID) {
	s, opened := startCluster(t, 1).Servers[0], make(chan gateway.Answer, 1)
	s.Proposer().Propose(gateway.Request{
		Kind: wire.RequestSession, User: wire.FirstUser,
		Payload: wire.AppendSessionOp(nil, &wire.SessionOp{Kind: wire.SessionOpen, TTLMillis: 3_600_000}),
	}, func(a gateway.Answer) { opened <- a })
	return s, must(wire.DecodeSessionResult((<-opened).Result))(t).ID
}

func TestFirstRequestOfASessionCountsMore(t *testing.T) {
	t.Parallel()
	s, session := startWithSession(t)
	closing := epaxos.Request{Session: session, Payload: wire.AppendSessionOp(nil, &wire.SessionOp{Kind: wire.SessionClose})}
	s.LoadOf(closing) // this loads the records, but only at this replica
	if load, _ := s.LoadOf(epaxos.Request{Session: session, Number: 1}); load < 8 {
		t.Errorf("violation of boundedness: a request that searches the records of its session has a load of %d", load)
	}
	<-propose(s, gateway.Request{Kind: wire.RequestCommand, Session: session, Number: 1}, wire.Op{Kind: wire.OpPut, Key: []byte("k")})
	if load, _ := s.LoadOf(epaxos.Request{Session: session, Number: 2}); load > 2 {
		t.Errorf("violation of progress: the second request has a load of %d", load)
	}
	if load, _ := s.LoadOf(closing); load < 8 {
		t.Errorf("violation of boundedness: a close, which searches the records again, has a load of %d", load)
	}
}

func TestRecordsOfAClosingSessionCount(t *testing.T) {
	t.Parallel()
	const records = 300
	s, session := startWithSession(t)
	key := []byte("k")
	op := wire.Op{Kind: wire.OpTxn, Then: []wire.Op{
		{Kind: wire.OpPut, Key: key, Value: make([]byte, 100)}, {Kind: wire.OpGet, Key: key},
	}}
	for i := range uint64(records) {
		<-propose(s, gateway.Request{Kind: wire.RequestCommand, Session: session, Number: i + 1}, op)
	}
	const packs = 20
	for i := range uint64(packs) {
		<-propose(s, gateway.Request{Kind: wire.RequestCommand, Session: session, Number: 2*records + 16*i}, op.Then[0])
	}
	closing := epaxos.Request{Session: session, Payload: wire.AppendSessionOp(nil, &wire.SessionOp{Kind: wire.SessionClose})}
	load, ofSmallest := s.LoadOf(closing)
	if load < records+packs {
		t.Errorf("violation of boundedness: closing a session with %d keys of records has a load of %d", records+packs, load)
	}
	if ofSmallest >= 256 {
		t.Errorf("violation of progress: with a load of %d, it fills the smallest window and pauses it", ofSmallest)
	}
}

// Rule T3: each inspection is proposed before the puts that double the list, and executed after them.
func TestInspectionIsRepeatedIfTheListHasGrown(t *testing.T) {
	t.Parallel()
	const keys = 10
	ctx, c := testContext(t), startCluster(t, 3)
	lease := epaxos.SessionID(must(c.Dial(ctx).GrantLease(ctx, time.Minute))(t).ID())
	for round := range 5 {
		puts := wire.Op{Kind: wire.OpTxn}
		for i := range keys << round {
			puts.Then = append(puts.Then, wire.Op{Kind: wire.OpPut, Key: fmt.Append(nil, round, "/", i), Lease: lease})
		}
		written, inspected := propose(c.Servers[0], gateway.Request{Kind: wire.RequestCommand}, puts), make(chan gateway.Answer, 1)
		c.Servers[0].Proposer().Propose(gateway.Request{
			Kind: wire.RequestSession, User: wire.FirstUser, Session: lease,
			Payload: wire.AppendSessionOp(nil, &wire.SessionOp{Kind: wire.SessionInspect}),
		}, func(a gateway.Answer) { inspected <- a })
		<-written
		if r := must(wire.DecodeSessionResult((<-inspected).Result))(t); r.Outcome != 0 || round > 0 && len(r.Keys) == 0 {
			t.Errorf("violation of linearizability: an inspection returns %+v", r)
		}
	}
}
