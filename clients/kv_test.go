package clients_test

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage/memstore"
)

// kvProposer is a key-value machine without replication.
type kvProposer struct {
	mu    sync.Mutex
	state *state.State
}

func newKVProposer() *kvProposer {
	return &kvProposer{state: state.New(memstore.New(memstore.Options{}))}
}

func (p *kvProposer) Propose(request gateway.Request, done func(wire.ClientResponse)) {
	footprint, err := kv.Machine{}.Footprint(request.Payload)
	if err != nil {
		done(wire.ClientResponse{Code: wire.CodeInvalid, Outcome: wire.OutcomeNotApplied, Detail: err.Error()})
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	result, err := p.state.Run(state.NewMachine(kv.Machine{}), footprint, request.Payload)
	if err != nil {
		panic(err)
	}
	done(wire.ClientResponse{Code: wire.CodeOK, Outcome: wire.OutcomeApplied, FastPath: true, Result: result})
}

// dialKVReplica returns a client of a replica that runs a key-value machine.
func dialKVReplica(t *testing.T) *clients.Client {
	t.Helper()
	r, c := dialSingleReplica(t)
	s := newKVProposer()
	r.proposer.setHandler(s.Propose)
	return c
}

func TestKeyValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := dialKVReplica(t)
		ctx := t.Context()
		steps := []struct {
			name string
			do   func() (clients.Result, error)
			want clients.Result
		}{
			{"get nothing", func() (clients.Result, error) { return c.Get(ctx, "k") },
				clients.Result{Succeeded: true}},
			{"create", func() (clients.Result, error) { return c.CompareVersionAndSet(ctx, "k", 0, []byte("a")) },
				clients.Result{Succeeded: true, Found: true, Version: 1}},
			{"create again", func() (clients.Result, error) { return c.CompareVersionAndSet(ctx, "k", 0, []byte("b")) },
				clients.Result{Found: true, Version: 1}},
			{"swap", func() (clients.Result, error) { return c.CompareAndSet(ctx, "k", []byte("a"), []byte("c")) },
				clients.Result{Succeeded: true, Found: true, Version: 2}},
			{"get", func() (clients.Result, error) { return c.Get(ctx, "k") },
				clients.Result{Succeeded: true, Found: true, Version: 2, Value: []byte("c")}},
			{"put", func() (clients.Result, error) { return c.Put(ctx, "k", []byte("d")) },
				clients.Result{Succeeded: true, Found: true, Version: 3}},
			{"append", func() (clients.Result, error) { return c.Append(ctx, "k", []byte("e")) },
				clients.Result{Succeeded: true, Found: true, Version: 4}},
			{"swap", func() (clients.Result, error) { return c.Swap(ctx, "k", []byte("f")) },
				clients.Result{Succeeded: true, Found: true, Version: 5, Value: []byte("de")}},
			{"create what exists", func() (clients.Result, error) {
				return c.PutIfAbsent(ctx, "k", []byte("g"), clients.WithCurrentValue())
			},
				clients.Result{Found: true, Version: 5, Value: []byte("f")}},
			{"delete", func() (clients.Result, error) { return c.Delete(ctx, "k") },
				clients.Result{Succeeded: true, Found: true, Version: 6}},
			{"delete again", func() (clients.Result, error) { return c.Delete(ctx, "k") },
				clients.Result{Succeeded: true}},
			{"take nothing", func() (clients.Result, error) { return c.Take(ctx, "k") },
				clients.Result{Succeeded: true}},
			{"create again", func() (clients.Result, error) { return c.PutIfAbsent(ctx, "k", []byte("h")) },
				clients.Result{Succeeded: true, Found: true, Version: 7}},
			{"take", func() (clients.Result, error) { return c.Take(ctx, "k") },
				clients.Result{Succeeded: true, Found: true, Version: 8, Value: []byte("h")}},
			{"swap nothing", func() (clients.Result, error) { return c.Swap(ctx, "k", []byte("i")) },
				clients.Result{Succeeded: true, Version: 9}},
			{"add", func() (clients.Result, error) { return c.Add(ctx, "n", -2) },
				clients.Result{Succeeded: true, Found: true}},
			{"count", func() (clients.Result, error) { return c.Increment(ctx, "n", -3) },
				clients.Result{Succeeded: true, Found: true, Version: 2, Value: []byte("-5")}},
		}
		for _, step := range steps {
			got, err := step.do()
			if err != nil {
				t.Fatalf("%s: %v", step.name, err)
			}
			if got.Replica != 1 || !got.Fast {
				t.Errorf("%s: by replica %d, fast %v", step.name, got.Replica, got.Fast)
			}
			want := step.want
			if got.Succeeded != want.Succeeded || got.Found != want.Found || got.Version != want.Version ||
				!bytes.Equal(got.Value, want.Value) {
				t.Errorf("%s: %+v, want %+v", step.name, got, want)
			}
		}
		if got, err := c.Get(ctx, "n"); err != nil {
			t.Error(err)
		} else if n, err := got.Int(); n != -5 || err != nil {
			t.Errorf("%d, %v, want -5", n, err)
		}
	})
}

func TestCounterOpsRejectNonNumbers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := dialKVReplica(t)
		_, err := c.Put(t.Context(), "k", []byte("word"))
		require.NoError(t, err)
		for _, add := range []func(context.Context, string, int64) (clients.Result, error){c.Increment, c.Add} {
			_, err := add(t.Context(), "k", 1)
			wantError(t, err, clients.CodeInvalid, clients.NotApplied)
			if !errors.Is(err, clients.ErrWrongType) || !errors.Is(err, clients.ErrInvalid) {
				t.Errorf("error %v", err)
			}
		}
	})
}

func TestTransactions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := dialKVReplica(t)
		move := func() (clients.TxnResult, error) {
			return c.Txn(t.Context()).
				If(clients.CompareVersion("from", clients.Greater, 0), clients.CompareValue("from", clients.NotEqual, nil)).
				Then(clients.OpDelete("from"), clients.OpPut("to", []byte("v")), clients.OpIncrement("moves", 1)).
				Else(clients.OpGet("to")).
				Commit()
		}
		if got, err := move(); err != nil || got.Succeeded || len(got.Results) != 1 || got.Results[0].Found {
			t.Fatalf("without from: %+v, %v", got, err)
		}
		_, err := c.Put(t.Context(), "from", []byte("v"))
		require.NoError(t, err)
		got, err := move()
		if err != nil || !got.Succeeded || len(got.Results) != 3 || !got.Fast || got.Replica != 1 {
			t.Fatalf("with from: %+v, %v", got, err)
		}
		if n, err := got.Results[2].Int(); n != 1 || err != nil {
			t.Errorf("moves: %d, %v", n, err)
		}
		if got, err := move(); err != nil || got.Succeeded || string(got.Results[0].Value) != "v" {
			t.Fatalf("a second time: %+v, %v", got, err)
		}
	})
}

// TestOnlyTransactionsThatReadAreRepeated checks that the client only repeats a transaction if it does not write.
func TestOnlyTransactionsThatReadAreRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := dialThreeReplicas(t)
		for _, r := range w.replicas {
			r.proposer.setHandler(newKVProposer().Propose)
		}
		w.replicas[1].socket.setPlugged(false)
		write := make(chan error)
		go func() {
			_, err := c.Txn(t.Context()).Then(clients.OpGet("k")).Else(clients.OpPut("k", nil)).Commit()
			write <- err
		}()
		got, err := c.Txn(t.Context()).Then(clients.OpGet("k")).Commit()
		if err != nil || got.Replica != 2 {
			t.Errorf("read: %+v, %v", got, err)
		}
		wantError(t, <-write, clients.CodeUnavailable, clients.Unknown)
		time.Sleep(time.Second)
	})
}

func TestResultsOfAnotherStateMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, c := dialSingleReplica(t) // its replica returns the request
		_, err := c.Put(t.Context(), "k", []byte("v"))
		wantError(t, err, clients.CodeProtocol, clients.Applied)
	})
}

// TestCommitChecksTheNumberOfResults checks that Commit checks the number of results, because callers use the index of
// their operations.
func TestCommitChecksTheNumberOfResults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c := dialSingleReplica(t)
		r.proposer.setHandler(func(_ gateway.Request, done func(wire.ClientResponse)) {
			done(wire.ClientResponse{
				Code: wire.CodeOK, Outcome: wire.OutcomeApplied,
				Result: wire.AppendResult(nil, &wire.Result{Status: wire.OpOK, Succeeded: true}),
			})
		})
		_, err := c.Txn(t.Context()).Then(clients.OpPut("k", nil)).Commit()
		wantError(t, err, clients.CodeProtocol, clients.Applied)
		if got, err := c.Txn(t.Context()).Else(clients.OpPut("k", nil)).Commit(); err != nil || len(got.Results) != 0 {
			t.Errorf("%+v, %v", got, err)
		}
	})
}

func TestOmittedValueDoesNotHideAFailedPut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := dialKVReplica(t)
		must(c.Put(t.Context(), "k", make([]byte, wire.ValueBytesMax)))
		txn := must(c.Txn(t.Context()).Then(
			clients.OpGet("k"), clients.OpPutIfAbsent("k", nil, clients.WithCurrentValue()),
		).Commit())
		if put := txn.Results[1]; put.Succeeded || !put.Omitted {
			t.Errorf("put-if-absent of an existing key: %+v", put)
		}
	})
}

func TestExpireAtReplacesTheExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ctx := dialKVReplica(t), t.Context()
		if r := must(c.ExpireAt(ctx, "k", time.Now().Add(time.Hour))); r.Found {
			t.Errorf("ExpireAt of a missing key: %+v", r)
		}
		must(c.Put(ctx, "k", []byte("v")))
		var previous time.Time
		for _, ttl := range []time.Duration{time.Hour, time.Minute} {
			at := time.Now().Add(ttl).Truncate(ms)
			if r := must(c.ExpireAt(ctx, "k", at)); !r.Found || !r.Expires.Equal(previous) {
				t.Errorf("ExpireAt: %+v, want the previous expiry %v", r, previous)
			}
			if r := must(c.Get(ctx, "k")); string(r.Value) != "v" || !r.Expires.Equal(at) {
				t.Errorf("Get: %+v, want the same value and the expiry %v", r, at)
			}
			previous = at
		}
	})
}

// TestExpireAtSendsTheRemainingTime checks that ExpireAt sends a TTL of at least 1 ms, because replicas ignore their
// wall clocks when they expire keys.
func TestExpireAtSendsTheRemainingTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c := dialSingleReplica(t)
		r.proposer.setHandler(newKVProposer().Propose)
		for left, wantMillis := range map[time.Duration]uint64{time.Minute: 60_000, -time.Minute: 1} {
			must(c.ExpireAt(t.Context(), "k", time.Now().Add(left)))
			last := r.proposer.requestCount() - 1
			if op := must(wire.DecodeOp(r.proposer.requests[last].Payload)); op.Expiry.TTLMillis != wantMillis {
				t.Errorf("expiry in %v: sent a TTL of %d ms, want %d", left, op.Expiry.TTLMillis, wantMillis)
			}
		}
	})
}
