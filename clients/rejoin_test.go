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

func TestClientAvoidsAReplicaWhileItCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := dialThreeReplicas(t)
		r := w.replicas[1]
		serve := r.proposer.handler
		r.proposer.setHandler(neverRespond)
		time.AfterFunc(50*ms, func() { r.gateway.SetCatchingUp(true) })
		began := time.Now()
		_, err := c.Raw().Query(t.Context(), []byte("read"))
		require.NoError(t, err)
		require.Less(t, time.Since(began), 200*ms)

		r.proposer.setHandler(serve)
		later := w.dial()
		time.Sleep(time.Minute)
		wantServedBy(t, c, 2)
		wantServedBy(t, later, 2)
		r.gateway.SetCatchingUp(false)
		time.Sleep(time.Minute)
		wantServedBy(t, c, 1)
	})
}

func TestClientWaitsForItsOnlyReplicaToCatchUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wc := newWatchCluster(t, ms)
		r := wc.replicas[1]
		r.gateway.SetCatchingUp(true)
		r.proposer.setHandler(refuseWith(wire.CodeUnavailable, wire.OutcomeNotApplied, true))
		time.AfterFunc(20*time.Second, func() { r.proposer.setHandler(wc.watchReplicas[1].propose) })
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		c := wc.dial()
		write := c.Begin(ctx, clients.OpPut("k", nil))
		_, err := c.Watch(ctx, clients.Prefix("k"))
		require.NoError(t, err)
		_, err = write.Wait()
		require.NoError(t, err)
	})
}

func TestResyncDoesNotWaitForAReplicaThatCatchesUp(t *testing.T) {
	for name, announceAfter := range map[string]time.Duration{"before the poll": 0, "during the poll": 100 * ms} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				wc := newWatchCluster(t, 10*ms, 15*ms)
				c, r := wc.dial(), wc.replicas[2]
				w := startWatch(t, c, clients.Prefix("k"))
				time.Sleep(time.Second) // until both replicas are connected
				put(t, c, "k", "1")
				wc.restartReplica(1)
				r.proposer.setHandler(refuseWith(wire.CodeUnavailable, wire.OutcomeNotApplied, true))
				time.AfterFunc(announceAfter, func() { r.gateway.SetCatchingUp(true) })
				began := time.Now()
				wantEvents(t, w, "resync")
				require.Less(t, time.Since(began), 500*ms)
			})
		})
	}
}
