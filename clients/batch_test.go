package clients_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
)

// TestBatch checks that a batch is sent in a single write, even if it is larger than the in-flight limit, and that
// each operation has its own result.
func TestBatch(t *testing.T) {
	for _, limit := range []int{1, 7, 1024} {
		t.Run(fmt.Sprint(limit), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, m := newFakeCluster(t, 10*ms), newMachine()
				w.shareMachine(m)
				c := w.dial(withSession, clients.WithInFlight(limit))
				_, err := c.Put(t.Context(), "word", []byte("x"))
				require.NoError(t, err)
				b := c.Batch(t.Context())
				for i := range 50 {
					b.Add(clients.OpIncrement(fmt.Sprint(i%5), 1))
				}
				b.Add(clients.OpIncrement("word", 1), clients.OpGet("word"))
				results, err := b.Do()
				if !errors.Is(err, clients.ErrWrongType) || len(results) != 52 {
					t.Fatalf("%d results, %v", len(results), err)
				}
				for i := range 50 {
					if n, err := results[i].Int(); results[i].Err != nil || err != nil || n != int64(1+i/5) {
						t.Errorf("operation %d: %+v", i, results[i])
					}
				}
				if results[50].Err == nil || string(results[51].Value) != "x" {
					t.Errorf("%+v", results[50:])
				}
			})
		})
	}
}

func TestPutsOfABatchShareRequests(t *testing.T) {
	for name, test := range map[string]struct {
		puts, valueBytes int
		requests         int64
	}{"few": {100, 64, 1}, "many": {300, 1, 3}, "large": {4, 10 << 10, 2}} {
		synctest.Test(t, func(t *testing.T) {
			w, m := newFakeCluster(t, 10*ms), newMachine()
			var requests atomic.Int64
			w.replicas[1].proposer.setHandler(func(r gateway.Request, done func(wire.ClientResponse)) {
				if r.Kind == wire.RequestCommand {
					requests.Add(1)
				}
				m.Propose(r, done)
			})
			c := w.dial(withSession)
			b := c.Batch(t.Context())
			for i := range test.puts {
				b.Add(clients.OpPut(fmt.Sprint(i/2), make([]byte, test.valueBytes)))
			}
			results, err := b.Do()
			require.NoError(t, err, name)
			require.Equal(t, test.requests, requests.Load(), name)
			for i := 0; i < test.puts; i += 2 {
				require.True(t, results[i].Succeeded && results[i].Found, name)
				require.Equal(t, results[i].Version+1, results[i+1].Version, name)
			}
		})
	}
}

// A put fails by itself, although it has shared a request. It must not be repeated if that may have taken effect.
func TestRefusedPutDoesNotFailItsBatch(t *testing.T) {
	for _, refusal := range []wire.ClientResponse{
		{Code: wire.CodeForbidden, Outcome: wire.OutcomeNotApplied}, {Code: wire.CodeQuota, Outcome: wire.OutcomeNotApplied},
		{Code: wire.CodeInvalid, Outcome: wire.OutcomeNotApplied}, {Code: wire.CodeForbidden, Outcome: wire.OutcomeUnknown},
	} {
		synctest.Test(t, func(t *testing.T) {
			w, m := newFakeCluster(t, 10*ms), newMachine()
			w.replicas[1].proposer.setHandler(func(r gateway.Request, done func(wire.ClientResponse)) {
				if bytes.Contains(r.Payload, []byte("refused")) {
					done(refusal)
					return
				}
				m.Propose(r, done)
			})
			c := w.dial(withSession)
			results, err := c.Batch(t.Context()).
				Add(clients.OpPut("a", []byte("1")), clients.OpPut("refused", nil), clients.OpIncrement("n", 1)).Do()
			require.Error(t, err)
			require.Error(t, results[1].Err)
			require.NoError(t, results[2].Err)
			if refusal.Outcome == wire.OutcomeUnknown {
				require.ErrorIs(t, results[0].Err, clients.ErrOutcomeUnknown)
				require.Zero(t, readCounter(t, c, "a"))
				return
			}
			require.NoError(t, results[0].Err)
			require.EqualValues(t, 1, readCounter(t, c, "a"))
		})
	}
}

// TestConcurrentBatches checks that there is no deadlock if batches are waiting for each other's slots.
func TestConcurrentBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, m := newFakeCluster(t, 10*ms), newMachine()
		w.shareMachine(m)
		c := w.dial(withSession, clients.WithInFlight(4))
		var wg sync.WaitGroup
		for range 5 {
			wg.Go(func() {
				b := c.Batch(t.Context())
				for range 40 {
					b.Add(clients.OpIncrement("n", 1))
				}
				if _, err := b.Do(); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		if got := readCounter(t, c, "n"); got != 200 {
			t.Errorf("violation of once: the counter is %d, want 200", got)
		}
	})
}

// TestObserver checks that an observer is called once at the start and once at the end of each operation.
func TestObserver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, m := newFakeCluster(t, 10*ms, 20*ms), newMachine()
		w.shareMachine(m)
		var mu sync.Mutex
		begun, ended := map[clients.Kind]int{}, map[clients.Kind]int{}
		var last clients.Report
		c := w.dial(withSession, clients.WithObserver(func(_ context.Context, kind clients.Kind) func(clients.Report) {
			mu.Lock()
			begun[kind]++
			mu.Unlock()
			return func(r clients.Report) {
				mu.Lock()
				ended[r.Kind]++
				last = r
				mu.Unlock()
			}
		}))
		_, err := c.Increment(t.Context(), "n", 1)
		require.NoError(t, err)
		if last.Kind != clients.KindCommand || last.Copies != 1 || last.Request.IsZero() || last.Took <= 0 || last.Err != nil {
			t.Errorf("%+v", last)
		}
		w.replicas[currentReplica(c)].proposer.setHandler(neverRespond)
		if _, err := c.Increment(t.Context(), "n", 1); err != nil || last.Copies != 2 {
			t.Errorf("%v, %+v, want 2 copies", err, last)
		}
		readCounter(t, c, "n")
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if _, err := c.Increment(ctx, "n", 1); err == nil || last.Err == nil || last.Copies != 0 {
			t.Errorf("%v, %+v of an operation that was never sent", err, last)
		}
		c.Close()
		for _, kind := range []clients.Kind{clients.KindCommand, clients.KindRead, clients.KindSession, clients.KindOther} {
			if begun[kind] != ended[kind] || kind != clients.KindOther && begun[kind] == 0 {
				t.Errorf("%d of kind %v began, %d ended", begun[kind], kind, ended[kind])
			}
		}
	})
}

func TestObserverLearnsOperationAndKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, ctx := newFakeCluster(t, 10*ms), t.Context()
		w.shareMachine(newMachine())
		reports := make(chan string, 10)
		c := w.dial(clients.WithObserver(func(context.Context, clients.Kind) func(clients.Report) {
			return func(r clients.Report) { reports <- r.Operation + " " + r.Key }
		}))
		for want, call := range map[string]func(){
			"put a":             func() { c.Put(ctx, "a", make([]byte, 2<<20)) }, // too large to be sent
			"add b":             func() { c.Begin(ctx, clients.OpAdd("b", 1)) },
			"delete c":          func() { c.Batch(ctx).Add(clients.OpDelete("c")).Do() },
			"range d/":          func() { c.Range(ctx, clients.Prefix("d/")) },
			"txn e":             func() { c.Txn(ctx).If(clients.Absent("e")).Then(clients.OpGet("x")).Commit() },
			"txn f":             func() { c.Txn(ctx).Then(clients.OpGet("f")).Commit() },
			"compare_and_set g": func() { c.PutIfAbsent(ctx, "g", nil) },
			"watch h/":          func() { c.Watch(ctx, clients.Prefix("h/")) },
			"reserve i":         func() { c.Raw().Start(ctx, clients.Request{Operation: "reserve", Key: "i"}) },
			"command ":          func() { c.Raw().Do(ctx, nil) },
		} {
			call()
			require.Equal(t, want, <-reports)
		}
	})
}
