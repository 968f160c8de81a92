package clients_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
)

// keepAliveRecorder is a state machine that can delay or lose keep-alives. It records when it has last executed one.
type keepAliveRecorder struct {
	*machine

	mu             sync.Mutex
	lastExecutedAt time.Time
	keepAliveCount int
	random         *rand.Rand
	silent         bool
	lossPercent    int           // percentage of lost requests
	delayMax       time.Duration // maximum delay before the execution
}

func (r *keepAliveRecorder) execute(request *gateway.Request) wire.ClientResponse {
	if request.Kind == wire.RequestSession {
		if op, err := wire.DecodeSessionOp(request.Payload); err == nil &&
			(op.Kind.Opens() || op.Kind == wire.SessionKeepAlive) {
			r.mu.Lock()
			r.lastExecutedAt = time.Now()
			r.keepAliveCount++
			r.mu.Unlock()
		}
	}
	return r.machine.execute(request)
}

func (r *keepAliveRecorder) Propose(request gateway.Request, done func(wire.ClientResponse)) {
	done(r.execute(&request))
}

// proposeLossy calls Propose after a random time, or never.
func (r *keepAliveRecorder) proposeLossy(request gateway.Request, done func(wire.ClientResponse)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.silent || r.random.IntN(100) < r.lossPercent {
		return
	}
	there, back := r.random.Int64N(int64(r.delayMax)/2), r.random.Int64N(int64(r.delayMax)/2)
	time.AfterFunc(time.Duration(there), func() {
		answer := r.execute(&request)
		time.AfterFunc(time.Duration(back), func() { done(answer) })
	})
}

func (r *keepAliveRecorder) stopResponding() {
	r.mu.Lock()
	r.silent = true
	r.mu.Unlock()
}

// lastKeepAlive returns the time of the last executed keep-alive.
func (r *keepAliveRecorder) lastKeepAlive() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.lastExecutedAt
}

func (r *keepAliveRecorder) count() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.keepAliveCount
}

// setHandler makes all replicas of a fake cluster return the same responses.
func (fc *fakeCluster) setHandler(answer func(gateway.Request, func(wire.ClientResponse))) {
	for _, r := range fc.replicas {
		r.proposer.setHandler(answer)
	}
}

func newLease(t *testing.T, c *clients.Client, ttl time.Duration) *clients.Lease {
	t.Helper()
	lease, err := c.GrantLease(t.Context(), ttl)
	require.NoError(t, err)
	return lease
}

// TestLeaseIsKeptAlive checks that a lease survives as long as replicas respond, and that this does not require many
// requests.
func TestLeaseIsKeptAlive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, m := newFakeCluster(t, 10*ms, 200*ms), &keepAliveRecorder{machine: newMachine()}
		w.setHandler(m.Propose)
		lease := newLease(t, w.dial(), 2*time.Second)
		_, err := w.dial().Put(t.Context(), "k", nil, clients.WithLease(lease.ID()))
		require.NoError(t, err)
		for range 100 {
			time.Sleep(lease.TTL() / 5)
			if lease.Err() != nil || time.Until(lease.ValidUntil()) < lease.TTL()/2 {
				t.Fatalf("a lease that is kept alive ends in %v: %v", time.Until(lease.ValidUntil()), lease.Err())
			}
		}
		if keeps := m.count(); keeps < 40 || keeps > 70 {
			t.Errorf("%d keep-alives in 20 times the time to live", keeps)
		}
		lease.Close()
		lease.Close()
		<-lease.Done()
		if !errors.Is(lease.Err(), clients.ErrLeaseClosed) {
			t.Errorf("a lease that was closed says %v", lease.Err())
		}
		kept := m.count()
		time.Sleep(lease.TTL())
		if m.count() != kept {
			t.Errorf("a lease that was closed is kept alive")
		}
	})
}

// TestLeaseDoneClosesBeforeExpiry checks that a holder is notified that its lease may have ended before any replica can
// end it. The replicas delay or lose keep-alives and their responses, stop responding at random times, and have clocks
// that are up to 9 % fast.
func TestLeaseDoneClosesBeforeExpiry(t *testing.T) {
	for _, seed := range seeds(4, 24) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				random := rand.New(rand.NewPCG(seed, 1))
				ttl := time.Duration(50+random.IntN(5000)) * ms
				w, m := newFakeCluster(t, 5*ms, 15*ms), &keepAliveRecorder{machine: newMachine()}
				w.setHandler(m.Propose)
				lease := newLease(t, w.dial(), ttl)
				m.random, m.lossPercent, m.delayMax = random, random.IntN(100), ttl
				silentAfter := time.Duration(random.Int64N(int64(6 * ttl)))
				w.setHandler(m.proposeLossy)
				time.AfterFunc(silentAfter, m.stopResponding)
				<-lease.Done()
				now := time.Now()
				m.stopResponding()
				if ends := m.lastKeepAlive().Add(ttl * 100 / 109); now.After(ends) {
					t.Errorf("violation of linearizability: the holder notices %v after the lease may have ended", now.Sub(ends))
				}
				if !errors.Is(lease.Err(), clients.ErrLeaseUnconfirmed) {
					t.Errorf("the reason is %v", lease.Err())
				}
				time.Sleep(10 * ttl) // let the packets arrive before the fake cluster ends
			})
		})
	}
}

// TestLeaseIsLost checks that the end of a lease is noticed with the next keep-alive, and that it is final.
func TestLeaseIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, m := newFakeCluster(t, 10*ms), newMachine()
		w.shareMachine(m)
		c := w.dial()
		lease := newLease(t, c, time.Second)
		m.expireSession(lease.ID())
		<-lease.Done()
		if !errors.Is(lease.Err(), clients.ErrLeaseGone) {
			t.Errorf("a lease that expired says %v", lease.Err())
		}
		if _, err := c.Put(t.Context(), "k", nil, clients.WithLease(lease.ID())); !errors.Is(err, clients.ErrLeaseGone) ||
			clients.OutcomeOf(err) != clients.NotApplied || clients.IsRetryable(err) {
			t.Errorf("a put under it: %v", err)
		}
		for what, err := range map[string]error{
			"keep":   errorOf(c.KeepAliveOnce(t.Context(), lease.ID())),
			"info":   errorOf(c.LeaseInfo(t.Context(), lease.ID())),
			"resume": errorOf(c.ResumeLease(t.Context(), lease.ID())),
		} {
			if !errors.Is(err, clients.ErrLeaseGone) || clients.OutcomeOf(err) != clients.NotApplied {
				t.Errorf("%s: %v", what, err)
			}
		}
		if err := lease.Revoke(t.Context()); err != nil {
			t.Errorf("revoked though it is gone: %v", err)
		}
	})
}

func errorOf[T any](_ T, err error) error { return err }

// TestLeaseOfAnotherProcess checks that a lease survives the client that created it, and that another client can
// resume it.
func TestLeaseOfAnotherProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, m := newFakeCluster(t, 10*ms), newMachine()
		w.shareMachine(m)
		first, next := w.dial(), w.dial()
		lease := newLease(t, first, 10*time.Second)
		_, err := first.Put(t.Context(), "k", nil, clients.WithLease(lease.ID()))
		require.NoError(t, err)
		require.NoError(t, first.Close())
		<-lease.Done()
		if !errors.Is(lease.Err(), clients.ErrClosed) {
			t.Errorf("a lease of a client that was closed says %v", lease.Err())
		}
		if _, err := first.GrantLease(t.Context(), time.Second); !errors.Is(err, clients.ErrClosed) {
			t.Errorf("a client that was closed is granted a lease: %v", err)
		}
		id, err := clients.ParseLeaseID(lease.ID().String())
		require.NoError(t, err)
		again, err := next.ResumeLease(t.Context(), id)
		if err != nil || again.TTL() != lease.TTL() || again.ID() != lease.ID() {
			t.Fatalf("%+v, %v", again, err)
		}
		time.Sleep(3 * again.TTL())
		info, err := next.LeaseInfo(t.Context(), id)
		if err != nil || len(info.Keys) != 1 || info.Keys[0] != "k" || info.TTL != 10*time.Second || again.Err() != nil {
			t.Errorf("%+v, %v, %v", info, err, again.Err())
		}
		require.NoError(t, again.Revoke(t.Context()))
		if r, err := next.Get(t.Context(), "k"); err != nil || r.Found {
			t.Errorf("a key of a lease that was revoked: %+v, %v", r, err)
		}
	})
}

// TestGrantRejectsInvalidTTLs checks that the client rejects invalid times to live.
func TestGrantRejectsInvalidTTLs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, 10*ms)
		w.shareMachine(newMachine())
		c := w.dial()
		for _, ttl := range []time.Duration{0, -time.Second, time.Microsecond, clients.LeaseTTLMax + 1} {
			if _, err := c.GrantLease(t.Context(), ttl); !errors.Is(err, clients.ErrInvalid) || clients.OutcomeOf(err) != clients.NotApplied {
				t.Errorf("a lease of %v: %v", ttl, err)
			}
		}
		w.replicas[1].proposer.setHandler(neverRespond)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := c.GrantLease(ctx, time.Minute); !errors.Is(err, clients.ErrOutcomeUnknown) {
			t.Errorf("no replica responds: %v", err)
		}
	})
}
