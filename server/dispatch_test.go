package server_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
)

// startWithoutQuorum returns a replica whose peers have stopped, so that its calls stay in flight.
func startWithoutQuorum(ctx context.Context, t *testing.T) *server.Server {
	c := startCluster(t, 3)
	c.startAll()
	must(c.dial(ctx).Get(ctx, "k", clients.AtReplica(1)))(t)
	for _, s := range c.servers[1:] {
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(c.servers[0].InjectDataLoss) // Close would wait for the calls
	return c.servers[0]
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
	ctx := testContext(t)
	s, command := startWithoutQuorum(ctx, t), gateway.Request{Kind: wire.RequestCommand}
	for range 600 {
		propose(s, command, txnOn(8, wire.OpPut))
	}
	propose(s, command, wire.Op{Kind: wire.OpPut, Key: []byte("other")})
	for s.Status().InFlight <= epaxos.DefaultLimits().InFlightPerKey {
		select {
		case <-ctx.Done():
			t.Fatal("violation of progress: the put waits behind commands on other keys")
		case <-time.After(10 * time.Millisecond):
		}
	}
}

func TestStaleReadsDoNotWaitForOtherReads(t *testing.T) {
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

func TestFootprintsCountAsMemory(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 1)
	c.startAll()
	const keys = 100
	for _, r := range []gateway.Request{
		{Kind: wire.RequestCommand},
		{Kind: wire.RequestRead, Consistency: wire.Linearizable},
		{Kind: wire.RequestRead, Consistency: wire.Stale},
	} {
		asked := 0
		r.Reserve = func(bytes int) error {
			asked += bytes
			return gateway.ErrShare
		}
		a := <-propose(c.servers[0], r, txnOn(keys, wire.OpGet))
		if asked < 100*keys || a.Code != wire.CodeOverloaded || a.Outcome != wire.OutcomeNotApplied || !a.Retry {
			t.Errorf("kind %d, consistency %d: it asked for %d bytes, and got %+v", r.Kind, r.Consistency, asked, a)
		}
	}
}
