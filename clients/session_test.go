package clients_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/longtest"
)

// shareMachine makes all replicas of a fake cluster use the same state machine.
func (fc *fakeCluster) shareMachine(m *machine) {
	for _, r := range fc.replicas {
		r.proposer.setHandler(m.Propose)
	}
}

var withSession = clients.WithSessionTTL(time.Minute)

func readCounter(t *testing.T, c *clients.Client, key string) int64 {
	t.Helper()
	r, err := c.Get(t.Context(), key)
	require.NoError(t, err)
	if !r.Found {
		return 0
	}
	n, err := r.Int()
	require.NoError(t, err)
	return n
}

// requestIDOf returns the request ID of an operation with an unknown outcome.
func requestIDOf(t *testing.T, err error) clients.RequestID {
	t.Helper()
	e, is := errors.AsType[*clients.Error](err)
	if !is || e.Outcome != clients.Unknown || e.Request.IsZero() {
		t.Fatalf("violation of once: %v, want an unknown outcome with a request ID", err)
	}
	return e.Request
}

// TestExactlyOnceAcrossFailover checks that a write takes effect only once if a replica crashes before it responds. The
// request is sent to another replica, and the same result must be returned.
func TestExactlyOnceAcrossFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, m := newFakeCluster(t, 10*ms, 20*ms, 30*ms), newMachine()
		w.shareMachine(m)
		c := w.dial(withSession)
		_, err := c.Increment(t.Context(), "n", 1)
		require.NoError(t, err)
		at := currentReplica(c)
		w.replicas[at].proposer.setHandler(func(r gateway.Request, done func(wire.ClientResponse)) {
			m.execute(&r) // the response is lost
		})
		r, err := c.Increment(t.Context(), "n", 1)
		if n, _ := r.Int(); err != nil || n != 2 || r.Replica == at {
			t.Errorf("violation of once: %+v, %v", r, err)
		}
		if got := readCounter(t, c, "n"); got != 2 {
			t.Errorf("violation of once: the counter is %d after 2 increments", got)
		}
	})
}

// TestExactlyOnceAcrossLostConnections checks that writes take effect only once if the connection breaks while they are
// in flight.
func TestExactlyOnceAcrossLostConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, m := newFakeCluster(t, 10*ms, 20*ms, 30*ms), newMachine()
		w.shareMachine(m)
		c := w.dial(withSession)
		if _, err := c.Increment(t.Context(), "n", 1); err != nil {
			t.Fatal(err)
		}
		var futures []*clients.Future
		for range 100 {
			op := wire.AppendOp(nil, &wire.Op{Kind: wire.OpIncrement, Key: []byte("n"), Delta: 1})
			futures = append(futures, startWrite(t.Context(), c, op))
		}
		time.Sleep(5 * ms) // they are executed, and the responses are in flight
		w.replicas[currentReplica(c)].stop()
		for _, f := range futures {
			_, err := f.Wait()
			require.NoError(t, err)
		}
		if got := readCounter(t, c, "n"); got != 101 {
			t.Errorf("violation of once: the counter is %d after 101 increments", got)
		}
	})
}

// TestOutcome checks that the outcome of a request can be determined if there was no response.
func TestOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, m := newFakeCluster(t, 10*ms), newMachine()
		w.shareMachine(m)
		c := w.dial(withSession)
		_, err := c.Increment(t.Context(), "n", 1)
		require.NoError(t, err)
		lose := func(execute bool) clients.RequestID {
			w.replicas[1].proposer.setHandler(func(r gateway.Request, _ func(wire.ClientResponse)) {
				if execute {
					m.execute(&r)
				}
			})
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, err := c.Increment(ctx, "n", 5)
			w.replicas[1].proposer.setHandler(m.Propose)
			return requestIDOf(t, err)
		}
		done, lost := lose(true), lose(false)
		other, err := clients.ParseRequestID(lost.String())
		if err != nil || other != lost {
			t.Fatalf("%v became %v, %v", lost, other, err)
		}
		r, err := c.Outcome(t.Context(), done)
		if err != nil || r.Outcome != clients.Applied {
			t.Fatalf("violation of once: %+v, %v of a request that was executed", r, err)
		}
		if value, err := r.Value(); err != nil || string(value.Value) != "6" {
			t.Errorf("the result was %+v, %v", value, err)
		}
		if r, err := c.Outcome(t.Context(), lost); err != nil || r.Outcome != clients.NotApplied {
			t.Errorf("violation of once: %+v, %v of a request that was not executed", r, err)
		}
		// The lost copy arrives late.
		op := wire.AppendOp(nil, &wire.Op{Kind: wire.OpIncrement, Key: []byte("n"), Delta: 5})
		late := m.execute(&gateway.Request{Kind: wire.RequestCommand, Session: lost.Session, Number: lost.Number, Payload: op})
		if late.Code != wire.CodeSettled {
			t.Errorf("violation of once: a copy of a settled request returned %+v", late)
		}
		if got := readCounter(t, c, "n"); got != 6 {
			t.Errorf("violation of once: the counter is %d, want 6", got)
		}
	})
}

// TestSessionWindowMoves checks that a session can have more requests than are remembered, and that its checkpoints
// return the outcomes of lost requests.
func TestSessionWindowMoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, m := newFakeCluster(t, 10*ms), newMachine()
		w.shareMachine(m)
		c := w.dial(withSession)
		if _, err := c.Increment(t.Context(), "n", 1); err != nil {
			t.Fatal(err)
		}
		w.replicas[1].proposer.setHandler(func(r gateway.Request, done func(wire.ClientResponse)) {
			if r.Kind == wire.RequestCommand && r.Number%2 == 0 {
				m.execute(&r)
			}
		})
		var lost []clients.RequestID
		for range 2 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			_, err := c.Increment(ctx, "n", 1)
			cancel()
			lost = append(lost, requestIDOf(t, err))
		}
		w.replicas[1].proposer.setHandler(m.Propose)
		id := c.SessionID()
		var futures []*clients.Future
		for range wire.SessionWindow {
			op := wire.AppendOp(nil, &wire.Op{Kind: wire.OpIncrement, Key: []byte("n"), Delta: 1})
			futures = append(futures, startWrite(t.Context(), c, op))
		}
		for _, f := range futures {
			_, err := f.Wait()
			require.NoError(t, err)
		}
		if got := readCounter(t, c, "n"); got != wire.SessionWindow+2 || c.SessionID() != id {
			t.Errorf("violation of once: the counter is %d, want %d, in session %v, want %v", got, wire.SessionWindow+2, c.SessionID(), id)
		}
		for i, want := range []clients.Outcome{clients.Applied, clients.NotApplied} {
			if r, err := c.Outcome(t.Context(), lost[i]); err != nil || r.Outcome != want {
				t.Errorf("violation of once: the outcome of %v is %v, %v, want %v", lost[i], r.Outcome, err, want)
			}
		}
	})
}

// TestLostCheckpoint checks that no wrong outcome is reported if the response to a checkpoint is lost. The response to
// the next checkpoint no longer lists the requests that were never executed.
func TestLostCheckpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, m := newFakeCluster(t, 10*ms), newMachine()
		c := w.dial(withSession)
		w.shareMachine(m)
		if _, err := c.Increment(t.Context(), "n", 1); err != nil {
			t.Fatal(err)
		}
		w.replicas[1].proposer.setHandler(func(gateway.Request, func(wire.ClientResponse)) {})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := c.Increment(ctx, "n", 1)
		lost := requestIDOf(t, err)
		var dropped atomic.Bool
		w.replicas[1].proposer.setHandler(func(r gateway.Request, done func(wire.ClientResponse)) {
			op, err := wire.DecodeSessionOp(r.Payload)
			if r.Kind == wire.RequestSession && err == nil && op.Kind == wire.SessionCheckpoint && !dropped.Swap(true) {
				m.execute(&r)
				return
			}
			m.Propose(r, done)
		})
		ctx, cancel = context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		for range longtest.Pick(1200, 5000) {
			if _, err := c.Increment(ctx, "n", 1); err != nil {
				t.Fatal(err)
			}
		}
		if !dropped.Load() {
			t.Fatal("the client made no checkpoint")
		}
		if r, err := c.Outcome(t.Context(), lost); err == nil && r.Outcome != clients.NotApplied {
			t.Errorf("violation of once: the outcome of a request that was not executed is %v", r.Outcome)
		}
	})
}

// TestCheckpointsWaitForSlowRequests checks that a checkpoint does not cover a slow request if other requests
// overtook it. They fill the window.
func TestCheckpointsWaitForSlowRequests(t *testing.T) {
	const window uint64 = wire.SessionWindow
	synctest.Test(t, func(t *testing.T) {
		w, m := newFakeCluster(t, 10*ms), newMachine()
		var highest, highestWhileSlow atomic.Uint64
		w.replicas[1].proposer.setHandler(func(r gateway.Request, done func(wire.ClientResponse)) {
			highest.Store(max(highest.Load(), r.Number))
			if r.Kind == wire.RequestCommand && r.Number == 2 {
				time.AfterFunc(2*time.Second, func() {
					highestWhileSlow.CompareAndSwap(0, highest.Load())
					m.Propose(r, done)
				})
				return
			}
			m.Propose(r, done)
		})
		c := w.dial(withSession)
		_, err := c.Increment(t.Context(), "n", 1)
		require.NoError(t, err)
		op := wire.AppendOp(nil, &wire.Op{Kind: wire.OpIncrement, Key: []byte("n"), Delta: 1})
		var futures []*clients.Future
		for range window + 500 {
			futures = append(futures, startWrite(t.Context(), c, op))
		}
		for i, f := range futures {
			if _, err := f.Wait(); err != nil {
				t.Fatalf("violation of once: request %d: %v", i, err)
			}
		}
		require.EqualValues(t, window+501, readCounter(t, c, "n"))
		require.Equal(t, window+1, highestWhileSlow.Load())
	})
}

// Rule O1: a checkpoint that ended within a sector would interfere with the requests in flight.
func TestCheckpointsEndAtASector(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, m := newFakeCluster(t, 10*ms), newMachine()
		var checkpoints atomic.Int32
		w.replicas[1].proposer.setHandler(func(r gateway.Request, done func(wire.ClientResponse)) {
			if op, _ := wire.DecodeSessionOp(r.Payload); r.Kind == wire.RequestSession && op.Kind == wire.SessionCheckpoint {
				checkpoints.Add(1)
				assert.Zero(t, op.Number%wire.SessionSector)
			}
			m.Propose(r, done)
		})
		c := w.dial(withSession)
		for range 1100 {
			_, err := c.Increment(t.Context(), "n", 1)
			require.NoError(t, err)
		}
		require.Positive(t, checkpoints.Load())
	})
}

// TestRequestsAfterSessionExpiry checks that requests continue in the next session if they have not been executed at
// the end of the current one, and that an unknown outcome is reported for the other requests.
func TestRequestsAfterSessionExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, m := newFakeCluster(t, 10*ms, 20*ms), newMachine()
		w.shareMachine(m)
		c := w.dial(withSession)
		if _, err := c.Increment(t.Context(), "n", 1); err != nil {
			t.Fatal(err)
		}
		first := c.SessionID()
		m.expireSession(first)
		if _, err := c.Increment(t.Context(), "n", 1); err != nil || c.SessionID() == first {
			t.Errorf("%v in session %v: a request with one copy, which had no effect, may go on in another", err, c.SessionID())
		}
		at := currentReplica(c)
		w.replicas[at].proposer.setHandler(func(r gateway.Request, done func(wire.ClientResponse)) {
			m.execute(&r)
			m.expireSession(r.Session) // before the copy arrives
		})
		_, err := c.Increment(t.Context(), "n", 1)
		if !errors.Is(err, clients.ErrSessionExpired) || clients.OutcomeOf(err) != clients.Unknown {
			t.Errorf("violation of once: %v, want that the session has expired, and the outcome unknown", err)
		}
		if got := readCounter(t, c, "n"); got != 3 {
			t.Errorf("violation of once: the counter is %d, want 3", got)
		}
		if _, err := c.Outcome(t.Context(), requestIDOf(t, err)); !errors.Is(err, clients.ErrSessionExpired) {
			t.Errorf("outcome: %v, want that the session has expired", err)
		}
	})
}

// TestSessionKeepAliveAndClose checks that the session of an idle client is kept alive, and closed at the end.
func TestSessionKeepAliveAndClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, m := newFakeCluster(t, 10*ms), newMachine()
		var kinds [wire.SessionClose + 1]atomic.Int32
		w.replicas[1].proposer.setHandler(func(r gateway.Request, done func(wire.ClientResponse)) {
			if op, err := wire.DecodeSessionOp(r.Payload); err == nil && r.Kind == wire.RequestSession {
				kinds[op.Kind].Add(1)
			}
			m.Propose(r, done)
		})
		c := w.dial(withSession)
		_, err := c.Get(t.Context(), "n")
		require.NoError(t, err)
		if kinds[wire.SessionOpen].Load() != 0 {
			t.Error("a client that only reads has opened a session")
		}
		_, err = c.Increment(t.Context(), "n", 1)
		require.NoError(t, err)
		time.Sleep(2*time.Minute + time.Second)
		if kinds[wire.SessionKeepAlive].Load() != 6 {
			t.Errorf("%d keep-alives in 2 minutes, want 6", kinds[wire.SessionKeepAlive].Load())
		}
		if err := c.Close(); err != nil || kinds[wire.SessionClose].Load() != 1 {
			t.Errorf("%v, %d sessions were closed, want 1", err, kinds[wire.SessionClose].Load())
		}
	})
}

// TestRemovedUserStopsKeepAlives checks that a client does not try to keep a session alive if its user has been
// removed.
func TestRemovedUserStopsKeepAlives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, m := newFakeCluster(t, 10*ms), newMachine()
		var denied atomic.Int32
		w.replicas[1].proposer.setHandler(func(r gateway.Request, done func(wire.ClientResponse)) {
			if op, err := wire.DecodeSessionOp(r.Payload); err == nil && r.Kind == wire.RequestSession && !op.Kind.Opens() {
				denied.Add(1)
				done(wire.ClientResponse{Code: wire.CodeForbidden, Outcome: wire.OutcomeNotApplied})
				return
			}
			m.Propose(r, done)
		})
		c := w.dial(withSession)
		_, err := c.Increment(t.Context(), "n", 1)
		require.NoError(t, err)
		time.Sleep(longtest.Pick(time.Minute, 10*time.Minute))
		if n := denied.Load(); n != 1 {
			t.Errorf("%d denied keep-alives, want 1", n)
		}
	})
}

// TestExactlyOnceUnderFaults checks that a counter is equal to the number of increments that were acknowledged or
// turned out to be applied. Replicas fail, reject requests, and lose or delay responses, and sessions expire.
func TestExactlyOnceUnderFaults(t *testing.T) {
	for _, seed := range seeds(2, 8) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { runIncrementsWithFaults(t, seed) })
		})
	}
}

// flakyProposer is a replica that randomly misbehaves.
type flakyProposer struct {
	mu        sync.Mutex
	rand      *rand.Rand
	faultsOff bool
	machine   *machine
}

func (p *flakyProposer) propose(r gateway.Request, done func(wire.ClientResponse)) {
	p.mu.Lock()
	roll, late := p.rand.IntN(100), time.Duration(p.rand.IntN(8000))*ms
	if p.faultsOff {
		roll = 99
	}
	p.mu.Unlock()
	switch {
	case roll < 5:
		done(wire.ClientResponse{Code: wire.CodeUnavailable, Outcome: wire.OutcomeNotApplied, Retryable: true})
	case roll < 10: // the replica stops, but the command may have been decided
		if roll%2 == 0 {
			p.machine.execute(&r)
		}
		done(wire.ClientResponse{Code: wire.CodeInternal, Outcome: wire.OutcomeUnknown})
	case roll < 15: // the copy is executed after others, possibly when the client no longer waits
		time.AfterFunc(late, func() { p.machine.Propose(r, done) })
	case roll < 20: // the response is lost
		p.machine.execute(&r)
	default:
		p.machine.Propose(r, done)
	}
}

func runIncrementsWithFaults(t *testing.T, seed uint64) {
	w, m := newFakeCluster(t, 10*ms, 20*ms, 30*ms), newMachine()
	var proposers []*flakyProposer
	for id := range w.replicas {
		p := &flakyProposer{rand: rand.New(rand.NewPCG(seed, uint64(id))), machine: m}
		proposers = append(proposers, p)
		w.replicas[id].proposer.setHandler(p.propose)
	}
	c := w.dial(withSession, clients.WithPolicy(clients.Policy{StallAfter: 500 * ms}))
	random := rand.New(rand.NewPCG(seed, 99))
	var sum, acknowledged, resolved, unresolved int64
	for round := range longtest.Pick(10, 40) {
		var futures []*clients.Future
		for range 1 + random.IntN(60) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Duration(200+random.IntN(4000))*ms)
			defer cancel()
			op := wire.AppendOp(nil, &wire.Op{Kind: wire.OpIncrement, Key: []byte("n"), Delta: 1})
			futures = append(futures, c.Raw().Start(ctx, clients.Request{Payload: op}))
		}
		if seed%2 == 1 && round%8 == 7 {
			m.expireSession(c.SessionID())
		}
		for _, f := range futures {
			_, err := f.Wait()
			switch clients.OutcomeOf(err) {
			case clients.Applied:
				acknowledged++
			case clients.Unknown:
				id := requestIDOf(t, err)
				r, err := resolveOutcome(t, c, id)
				switch {
				case errors.Is(err, clients.ErrSessionExpired):
					unresolved++
				case err != nil:
					t.Fatalf("violation of once: the outcome of %v: %v", id, err)
				case r.Outcome == clients.Applied:
					resolved++
				}
			}
		}
	}
	for _, p := range proposers {
		p.mu.Lock()
		p.faultsOff = true
		p.mu.Unlock()
	}
	time.Sleep(10 * time.Second) // let late copies arrive
	sum = readCounter(t, c, "n")
	if low := acknowledged + resolved; sum < low || sum > low+unresolved || seed%2 == 0 && unresolved > 0 {
		t.Errorf("violation of once: the counter is %d; %d increments were acknowledged, %d resolved as applied, "+
			"%d in sessions that expired", sum, acknowledged, resolved, unresolved)
	}
	t.Logf("counter %d: %d acknowledged, %d resolved as applied, %d not resolvable", sum, acknowledged, resolved, unresolved)
}

// resolveOutcome calls Outcome until it succeeds.
func resolveOutcome(t *testing.T, c *clients.Client, id clients.RequestID) (clients.Resolution, error) {
	for {
		r, err := c.Outcome(t.Context(), id)
		if err == nil || errors.Is(err, clients.ErrSessionExpired) || errors.Is(err, clients.ErrOutcomeForgotten) {
			return r, err
		}
	}
}

func TestParseRequestID(t *testing.T) {
	for _, id := range []clients.RequestID{
		{Session: epaxos.NewSessionID(7, [12]byte{1, 2, 3}), Number: 17},
		{Session: epaxos.SessionID{15: 1}, Number: 1},
	} {
		if got, err := clients.ParseRequestID(id.String()); err != nil || got != id {
			t.Errorf("%v became %v, %v", id, got, err)
		}
	}
	some, none := strings.Repeat("0a", 16), strings.Repeat("00", 16)
	for _, text := range []string{
		"", "/", some, some + "/", some + "/0", some + "/x", some[1:] + "/3", some + "0a/3", none + "/3", "x" + some[1:] + "/1", "2.300/17",
	} {
		if id, err := clients.ParseRequestID(text); err == nil {
			t.Errorf("%q was read as %v", text, id)
		}
	}
	token := fmt.Sprint(clients.ReadToken{})
	if got, err := clients.ParseReadToken(token); err != nil || fmt.Sprint(got) != token {
		t.Errorf("token %q became %v, %v", token, got, err)
	}
}

// TestCheckpointsBySizeAndAge checks that a client sends a checkpoint at once after large results, and a few seconds
// after smaller ones (rule O10).
func TestCheckpointsBySizeAndAge(t *testing.T) {
	for size, after := range map[int]time.Duration{300 << 10: time.Second, 2 << 10: 6 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			w := newFakeCluster(t, 10*ms)
			w.shareMachine(newMachine())
			c := w.dial(withSession)
			for range 2 {
				must(c.Swap(t.Context(), "k", make([]byte, size)))
			}
			time.Sleep(after)
			_, err := c.Outcome(t.Context(), clients.RequestID{Session: c.SessionID(), Number: 2})
			if !errors.Is(err, clients.ErrOutcomeForgotten) {
				t.Errorf("violation of boundedness: a result of %d bytes after %v: %v", size, after, err)
			}
		})
	}
}

// loseRequest sends a request that replica 1 never executes or answers. The caller must set another proposer.
func loseRequest(t *testing.T, w *fakeCluster, c *clients.Client) clients.RequestID {
	t.Helper()
	must(c.Put(t.Context(), "k", nil)) // opens the session
	w.replicas[1].proposer.setHandler(func(gateway.Request, func(wire.ClientResponse)) {})
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	_, err := c.Put(ctx, "k", nil)
	return requestIDOf(t, err)
}

// TestCheckpointWithUnknownOutcome checks that the outcome of a lost request counts as forgotten if the checkpoint that
// covers it was repeated. Only the first copy of a checkpoint reports the requests that were never executed.
func TestCheckpointWithUnknownOutcome(t *testing.T) {
	longtest.Slow(t)
	synctest.Test(t, func(t *testing.T) {
		w, m := newFakeCluster(t, 10*ms), newMachine()
		w.shareMachine(m)
		c := w.dial(withSession)
		lost := loseRequest(t, w, c)
		var failed atomic.Bool
		w.replicas[1].proposer.setHandler(func(r gateway.Request, done func(wire.ClientResponse)) {
			answer := m.execute(&r)
			op, _ := wire.DecodeSessionOp(r.Payload)
			if r.Kind == wire.RequestSession && op.Number > lost.Number && !failed.Swap(true) {
				answer = wire.ClientResponse{Code: wire.CodeInternal, Outcome: wire.OutcomeUnknown}
			}
			done(answer)
		})
		for !failed.Load() {
			must(c.Put(t.Context(), "k", nil))
		}
		if r, err := c.Outcome(t.Context(), lost); !errors.Is(err, clients.ErrOutcomeForgotten) {
			t.Errorf("violation of once: a request that was never executed: %+v, %v", r, err)
		}
	})
}

// TestCheckpointAtTheLimitOfRecords checks that CodeTooManyRecords makes a client send a checkpoint and continue (rule
// O10). It cannot foresee the limit, which also counts lost results and those of the user's other clients.
func TestCheckpointAtTheLimitOfRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, m := newFakeCluster(t, 10*ms), newMachine()
		w.shareMachine(m)
		c := w.dial(withSession)
		lost := loseRequest(t, w, c)
		var floor atomic.Uint64
		w.replicas[1].proposer.setHandler(func(r gateway.Request, done func(wire.ClientResponse)) {
			switch op, _ := wire.DecodeSessionOp(r.Payload); {
			case r.Number > floor.Load():
				done(wire.ClientResponse{Code: wire.CodeTooManyRecords, Outcome: wire.OutcomeNotApplied, Retryable: true})
				return
			case r.Kind == wire.RequestSession && op.Kind == wire.SessionCheckpoint:
				floor.Store(op.Number)
			}
			done(m.execute(&r))
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for range 2 {
			if _, err := c.Put(ctx, "k", nil); err != nil {
				t.Fatalf("violation of progress: %v", err)
			}
		}
		if r, err := c.Outcome(ctx, lost); err != nil || r.Outcome != clients.NotApplied {
			t.Errorf("the lost request: %+v, %v", r, err)
		}
	})
}

func TestOutcomeAtTheLimitOfRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, m := newFakeCluster(t, 10*ms), newMachine()
		w.shareMachine(m)
		c := w.dial(withSession)
		lost := loseRequest(t, w, c)
		var floor atomic.Uint64
		w.replicas[1].proposer.setHandler(func(r gateway.Request, done func(wire.ClientResponse)) {
			switch op, _ := wire.DecodeSessionOp(r.Payload); {
			case op.Kind == wire.SessionSettle && op.Number >= floor.Load():
				done(wire.ClientResponse{Code: wire.CodeTooManyRecords, Outcome: wire.OutcomeNotApplied, Retryable: true})
				return
			case op.Kind == wire.SessionCheckpoint:
				floor.Store(op.Number)
			}
			done(m.execute(&r))
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if r, err := c.Outcome(ctx, lost); err != nil || r.Outcome != clients.NotApplied {
			t.Errorf("violation of progress: %+v, %v", r, err)
		}
	})
}

// At the limit of rule O10, a replica refuses the requests of an ended session without saying that it has ended.
func TestEndedSessionAtTheLimitOfRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, m := newFakeCluster(t, 10*ms), newMachine()
		w.shareMachine(m)
		c := w.dial(withSession)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := c.Put(ctx, "k", nil); err != nil {
			t.Fatal(err)
		}
		ended := c.SessionID()
		w.replicas[1].proposer.setHandler(func(r gateway.Request, done func(wire.ClientResponse)) {
			switch {
			case r.Session != ended:
				done(m.execute(&r))
			case r.Number > 0:
				done(wire.ClientResponse{Code: wire.CodeTooManyRecords, Outcome: wire.OutcomeNotApplied, Retryable: true})
			default:
				result := wire.AppendSessionResult(nil, &wire.SessionResult{NotFound: true})
				done(wire.ClientResponse{Code: wire.CodeOK, Outcome: wire.OutcomeApplied, Result: result})
			}
		})
		if _, err := c.Put(ctx, "k", nil); err != nil {
			t.Fatalf("violation of progress: %v", err)
		}
	})
}
