package clients_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
)

// TestWatchWithValues checks that the value after an addition is never older than what the watch has already
// returned, even if the key is changed between the addition and the read.
func TestWatchWithValues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wc := newWatchCluster(t, 10*ms)
		c := wc.dial()
		w := startWatch(t, c, clients.Span{}, clients.WithValues())
		add := func(delta int64) {
			t.Helper()
			_, err := c.Add(t.Context(), "n", delta)
			require.NoError(t, err)
		}
		add(5)
		add(6)
		put(t, c, "m", "1")
		wantEvents(t, w, "state n=11@2", "put m=1@1") // one event for both additions
		add(1)
		put(t, c, "n", "7")
		wantEvents(t, w, "put n=7@4")

		// Change the key before the client reads it.
		interfere := ""
		wc.replicas[1].proposer.setHandler(func(request gateway.Request, done func(wire.ClientResponse)) {
			if request.Kind == wire.RequestRead && interfere != "" {
				value := interfere
				interfere = ""
				wc.put("n", value)
			}
			wc.watchReplicas[1].propose(request, done)
		})
		add(1)
		interfere = "100"
		wantEvents(t, w, "state n=100@6")
		put(t, c, "m", "2")
		wantEvents(t, w, "put m=2@2") // and not the older event of the put
		put(t, c, "n", "8")
		wantEvents(t, w, "put n=8@7")

		// No event must be lost if a read fails.
		add(1)
		wc.replicas[1].proposer.setHandler(func(request gateway.Request, done func(wire.ClientResponse)) {
			if request.Kind == wire.RequestRead {
				refuseWith(wire.CodeInternal, wire.OutcomeNotApplied, false)(request, done)
				return
			}
			wc.watchReplicas[1].propose(request, done)
		})
		if e, err := w.Next(t.Context()); err == nil {
			t.Fatalf("%v: want the error of the read", formatEvent(e))
		}
		wc.replicas[1].proposer.setHandler(wc.watchReplicas[1].propose)
		wantEvents(t, w, "state n=9@8")

		// The key has been deleted when the client reads it.
		add(1)
		_, err := c.Delete(t.Context(), "n")
		require.NoError(t, err)
		wantEvents(t, w, "delete n@10")
		wantNoEvent(t, w, time.Minute)
	})
}
