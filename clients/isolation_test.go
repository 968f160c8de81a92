package clients_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
)

// All times in these tests are virtual.

func (r *fakeReplica) isolate() {
	r.gateway.SetIsolated(true)
	r.proposer.setHandler(refuseWith(wire.CodeIsolated, wire.OutcomeNotApplied, true))
}

// cutOff leaves the client with replica 1, which has no quorum.
func (fc *fakeCluster) cutOff() {
	fc.replicas[1].isolate()
	fc.replicas[2].socket.setPlugged(false)
	fc.replicas[3].socket.setPlugged(false)
}

func TestCutOffClientFailsAtOnce(t *testing.T) {
	for name, option := range map[string]clients.Option{
		"without a session": clients.WithoutSession(), "before its session is open": clients.WithSessionTTL(time.Minute),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, c := dialThreeReplicas(t, option)
				w.cutOff()
				time.Sleep(5 * time.Second)
				began := time.Now()
				_, err := c.Put(t.Context(), "k", nil)
				require.ErrorIs(t, err, clients.ErrIsolated)
				require.ErrorIs(t, err, clients.ErrUnavailable)
				require.Equal(t, clients.NotApplied, clients.OutcomeOf(err))
				_, err = c.Get(t.Context(), "k")
				require.ErrorIs(t, err, clients.ErrIsolated)
				require.Less(t, time.Since(began), 100*ms)
			})
		})
	}
}

func TestNewClientLooksBeyondAnIsolatedReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, ms, 200*ms, 300*ms)
		w.replicas[1].isolate()
		wantServedBy(t, w.dial(), 2)
	})
}

func TestRefusalDoesNotHideAnEarlierCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := dialThreeReplicas(t, clients.WithSessionTTL(time.Minute))
		w.shareMachine(newMachine())
		_, err := c.Put(t.Context(), "k", nil)
		require.NoError(t, err)
		w.replicas[1].proposer.setHandler(neverRespond)
		w.replicas[2].proposer.setHandler(refuseWith(wire.CodeIsolated, wire.OutcomeNotApplied, true))
		w.replicas[3].isolate()
		write := c.Begin(t.Context(), clients.OpPut("k", nil))
		time.Sleep(time.Second) // the client sends a copy to replica 2
		w.replicas[1].isolate()
		w.replicas[2].isolate()
		if _, err = write.Wait(); clients.OutcomeOf(err) != clients.Unknown {
			t.Fatalf("violation of once: the copy at replica 1 may take effect, but the result is: %v", err)
		}
		require.NotErrorIs(t, err, clients.ErrIsolated, "it promises that the write has no effect")
		require.ErrorIs(t, err, clients.ErrUnavailable)
	})
}

func TestWatchReportsThatTheClientIsCutOff(t *testing.T) {
	for name, alsoFirst := range map[string]bool{"with a replica": false, "from all replicas": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, c := dialThreeReplicas(t)
				w.cutOff()
				w.replicas[1].socket.setPlugged(!alsoFirst)
				stale := make(chan error)
				ctx, cancel := context.WithCancel(t.Context())
				go func() {
					_, err := c.Watch(ctx, clients.Prefix(""), clients.AllowStale())
					stale <- err
				}()
				began := time.Now()
				_, err := c.Watch(ctx, clients.Prefix(""))
				require.ErrorIs(t, err, clients.ErrIsolated)
				require.True(t, clients.IsRetryable(err))
				require.Less(t, time.Since(began), 9*time.Second)
				time.Sleep(time.Minute)
				cancel()
				require.ErrorIs(t, <-stale, context.Canceled)
			})
		})
	}
}

func TestLeaseSurvivesRefusedKeepAlives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, ms)
		w.shareMachine(newMachine())
		r := w.replicas[1]
		lease, err := w.dial().GrantLease(t.Context(), 30*time.Second)
		require.NoError(t, err)
		serve := r.proposer.handler
		r.isolate()
		time.Sleep(20 * time.Second)
		r.proposer.setHandler(serve)
		r.gateway.SetIsolated(false)
		time.Sleep(time.Minute)
		require.NoError(t, lease.Err())
	})
}
