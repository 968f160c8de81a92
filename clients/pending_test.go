package clients_test

import (
	"bytes"
	"context"
	"errors"
	"log"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
)

// TestBackPressure checks that no more than WithInFlight operations are in flight, and that operations had no effect
// if they could not be started before the deadline.
func TestBackPressure(t *testing.T) {
	const limit = 4
	synctest.Test(t, func(t *testing.T) {
		w, m := newFakeCluster(t, 10*ms), newMachine()
		w.shareMachine(m)
		c := w.dial(clients.WithInFlight(limit))
		replica := w.replicas[1]
		replica.proposer.setHandler(neverRespond)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		var mu sync.Mutex
		var begun []*clients.Pending
		var wg sync.WaitGroup
		before := replica.proposer.requestCount()
		wg.Go(func() {
			for range 3 * limit {
				p := c.Begin(ctx, clients.OpAdd("n", 1))
				mu.Lock()
				begun = append(begun, p)
				mu.Unlock()
			}
		})
		synctest.Wait()
		time.Sleep(500 * ms)
		mu.Lock()
		if len(begun) != limit || replica.proposer.requestCount()-before != limit {
			t.Errorf("%d operations begun and %d sent without a response, want %d", len(begun),
				replica.proposer.requestCount()-before, limit)
		}
		mu.Unlock()
		wg.Wait() // the end of the context ends both waiting and started operations
		unknown, not := 0, 0
		for _, p := range begun {
			_, err := p.Wait()
			<-p.Done()
			switch clients.OutcomeOf(err) {
			case clients.Unknown:
				unknown++
			case clients.NotApplied:
				not++
			default:
				t.Errorf("%v", err)
			}
		}
		if unknown != limit || not != 2*limit {
			t.Errorf("%d unknown and %d not applied, want %d and %d", unknown, not, limit, 2*limit)
		}
		w.shareMachine(m)
		p := c.Begin(t.Context(), clients.OpIncrement("n", 1))
		if r, err := p.Wait(); err != nil || string(r.Value) != "1" {
			t.Errorf("with room again: %+v, %v", r, err)
		}
		if r, err := c.Begin(t.Context(), clients.OpGet("n"), clients.SessionConsistent).Wait(); err != nil || string(r.Value) != "1" {
			t.Errorf("a read: %+v, %v", r, err)
		}
	})
}

// TestBackPressureOfBatches checks the in-flight limit for a batch that is larger than the limit.
func TestBackPressureOfBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c := dialSingleReplica(t, clients.WithInFlight(2))
		r.proposer.setHandler(neverRespond)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		b := c.Batch(ctx)
		for range 10 {
			b.Add(clients.OpAdd("n", 1))
		}
		results, err := b.Do()
		if err == nil || len(results) != 10 || r.proposer.requestCount() != 2 {
			t.Fatalf("%d results, %v, %d reached the replica, want 10, an error and 2", len(results), err, r.proposer.requestCount())
		}
		for i, result := range results {
			want := clients.NotApplied
			if i < 2 {
				want = clients.Unknown
			}
			if clients.OutcomeOf(result.Err) != want {
				t.Errorf("operation %d: %v, want %v", i, result.Err, want)
			}
		}
	})
}

// contextWithoutDone ends like its parent, but wakes nobody. It stands for a select that prefers another ready case.
type contextWithoutDone struct{ context.Context }

func (contextWithoutDone) Done() <-chan struct{} { return nil }

// Operations with one context end together, so a slot becomes free just when the next one must give up.
func TestOperationThatEndsWhileItWaitsIsNotSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c := dialSingleReplica(t, clients.WithInFlight(1))
		r.proposer.setHandler(echoAfter(100 * ms))
		c.Raw().Start(t.Context(), clients.Request{})
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(50*ms, cancel)
		second := c.Raw().Start(contextWithoutDone{ctx}, clients.Request{})
		time.Sleep(time.Second)
		_, err := second.Wait()
		require.ErrorIs(t, err, context.Canceled)
		require.Equal(t, clients.NotApplied, clients.OutcomeOf(err))
		require.EqualValues(t, 1, r.proposer.requestCount())
		wantServedBy(t, c, 1) // the slot is free
	})
}

// TestPendingReturnsResultsAndErrors checks that a Pending returns the results and errors of the key-value machine.
func TestPendingReturnsResultsAndErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, m := newFakeCluster(t, 10*ms), newMachine()
		w.shareMachine(m)
		c := w.dial(withSession)
		put, wrong := c.Begin(t.Context(), clients.OpPut("word", []byte("x"))), c.Begin(t.Context(), clients.OpGet("word"))
		if r, err := put.Wait(); err != nil || r.Version != 1 || put.RequestID().IsZero() {
			t.Errorf("%+v, %v, %v", r, err, put.RequestID())
		}
		if _, err := wrong.Wait(); err != nil || !wrong.RequestID().IsZero() {
			t.Errorf("%v, %v: a read has a name", err, wrong.RequestID())
		}
		bad := c.Begin(t.Context(), clients.OpIncrement("word", 1))
		for range 2 {
			if _, err := bad.Wait(); !errors.Is(err, clients.ErrWrongType) {
				t.Errorf("an increment of a word: %v", err)
			}
		}
	})
}

// TestClientLogsNothingByDefault checks that a client only writes to its own logger.
func TestClientLogsNothingByDefault(t *testing.T) {
	var defaultLog, asked bytes.Buffer
	before := slog.Default()
	flags, writer := log.Flags(), log.Writer()
	slog.SetDefault(slog.New(slog.NewTextHandler(&defaultLog, &slog.HandlerOptions{Level: slog.LevelDebug})))
	log.SetOutput(&defaultLog)
	t.Cleanup(func() {
		slog.SetDefault(before)
		log.SetFlags(flags)
		log.SetOutput(writer)
	})
	for _, options := range [][]clients.Option{
		nil, {clients.WithLogger(slog.New(slog.NewTextHandler(&asked, nil)))},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newFakeCluster(t, 10*ms, 20*ms)
			c := w.dial(options...)
			if _, err := c.Raw().Do(t.Context(), nil); err != nil {
				t.Error(err)
			}
			w.replicas[1].stop()
			time.Sleep(5 * time.Second)
			if _, err := c.Raw().Do(t.Context(), nil); err != nil {
				t.Error(err)
			}
			c.Close()
			if defaultLog.Len() > 0 {
				t.Errorf("logged unasked: %s", &defaultLog)
			}
		})
	}
	if asked.Len() == 0 {
		t.Error("the configured logger received nothing, so this test proves nothing")
	}
}
