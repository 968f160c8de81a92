package clients_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/longtest"
)

// All times in these tests are virtual.

func echoAfter(by time.Duration) func(gateway.Request, func(wire.ClientResponse)) {
	return func(r gateway.Request, done func(wire.ClientResponse)) { time.AfterFunc(by, func() { echo(r, done) }) }
}

func TestFailoverIsShort(t *testing.T) {
	for name, fail := range map[string]func(*fakeCluster, *machine){
		"crash":        func(w *fakeCluster, _ *machine) { w.replicas[1].socket.setPlugged(false) },
		"hanging disk": func(w *fakeCluster, _ *machine) { w.replicas[1].proposer.setHandler(neverRespond) },
		"lost responses": func(w *fakeCluster, m *machine) {
			w.replicas[1].proposer.setHandler(func(r gateway.Request, _ func(wire.ClientResponse)) { m.execute(&r) })
		},
		"the next replica has crashed": func(w *fakeCluster, _ *machine) {
			w.replicas[1].proposer.setHandler(neverRespond)
			w.replicas[2].socket.setPlugged(false)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, c := dialThreeReplicas(t, withSession)
				m := newMachine()
				w.shareMachine(m)
				for i := range longtest.Pick[int64](50, 400) {
					if i == 10 {
						fail(w, m)
					}
					began := time.Now()
					r, err := c.Increment(t.Context(), "n", 1)
					if n, _ := r.Int(); err != nil || n != i+1 || time.Since(began) > 300*ms {
						t.Fatalf("increment %d returns %d, %v after %v", i+1, n, err, time.Since(began))
					}
				}
			})
		})
	}
}

func TestLateReplicaCanStillRespond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := dialThreeReplicas(t)
		wantServedBy(t, c, 1)
		w.replicas[1].proposer.setHandler(echoAfter(700 * ms))
		w.replicas[2].proposer.setHandler(neverRespond)
		if reply, err := c.Raw().Query(t.Context(), nil); err != nil || reply.Replica != 1 {
			t.Fatalf("read: %+v, %v", reply, err)
		}
		if copies := w.replicas[2].proposer.requestCount() + w.replicas[3].proposer.requestCount(); copies != 1 {
			t.Errorf("the client sent %d copies, want 1", copies)
		}
		time.Sleep(20 * ms)
		wantServedBy(t, c, 1) // the client has returned, and does not copy a write without a session
	})
}

// The copy has already ended the operation, so the client is idle when the late replica responds.
func TestIdleClientReturnsFromTheFallback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := dialThreeReplicas(t)
		wantServedBy(t, c, 1)
		w.replicas[1].proposer.setHandler(echoAfter(500 * ms))
		began := time.Now()
		if reply, err := c.Raw().Query(t.Context(), nil); err != nil || reply.Replica != 2 {
			t.Fatalf("read: %+v, %v", reply, err)
		}
		w.replicas[1].proposer.setHandler(echo)
		time.Sleep(530*ms - time.Since(began))
		wantServedBy(t, c, 1)
	})
}

// If the first replica rejects a write after the client has sent a copy, the write can still take effect.
func TestLateRefusalIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := dialThreeReplicas(t)
		wantServedBy(t, c, 1)
		w.replicas[1].proposer.setHandler(func(r gateway.Request, done func(wire.ClientResponse)) {
			time.AfterFunc(300*ms, func() { refuseWith(wire.CodeTimeout, wire.OutcomeNotApplied, false)(r, done) })
		})
		w.replicas[2].proposer.setHandler(echoAfter(500 * ms))
		id := clients.RequestID{Session: clients.SessionID{1}, Number: 1}
		if reply, err := c.Raw().Start(t.Context(), clients.Request{ID: id}).Wait(); err != nil || reply.Replica != 2 {
			t.Fatalf("violation of once: %+v, %v", reply, err)
		}
	})
}

func TestStaleReadsDoNotHideALostQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := dialThreeReplicas(t)
		wantServedBy(t, c, 1)
		w.replicas[1].proposer.setHandler(func(r gateway.Request, done func(wire.ClientResponse)) {
			if r.Consistency == wire.Stale {
				echo(r, done)
			}
		})
		read := c.Raw().Start(t.Context(), clients.Request{ReadOnly: true})
		for began := time.Now(); time.Since(began) < 300*ms; {
			_, err := c.Raw().Query(t.Context(), nil, clients.Stale)
			require.NoError(t, err)
		}
		select {
		case <-read.Done():
		default:
			t.Error("the linearizable read is still waiting")
		}
	})
}

// serveLocally responds to reads with the payload "local" like a local reader, and passes other requests on.
func serveLocally(others func(gateway.Request, func(wire.ClientResponse))) func(gateway.Request, func(wire.ClientResponse)) {
	return func(r gateway.Request, done func(wire.ClientResponse)) {
		if string(r.Payload) != "local" {
			others(r, done)
			return
		}
		done(wire.ClientResponse{Code: wire.CodeOK, Outcome: wire.OutcomeApplied, Local: true})
	}
}

func TestLocalReadsDoNotHideALostQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := dialThreeReplicas(t)
		wantServedBy(t, c, 1)
		w.replicas[1].proposer.setHandler(serveLocally(neverRespond))
		read := c.Raw().Start(t.Context(), clients.Request{ReadOnly: true})
		for began := time.Now(); time.Since(began) < 300*ms; {
			reply, err := c.Raw().Start(t.Context(), clients.Request{ReadOnly: true, Payload: []byte("local"), Replica: 1}).Wait()
			require.NoError(t, err)
			require.True(t, reply.Local)
		}
		select {
		case <-read.Done():
		default:
			t.Error("the read that needs a quorum is still waiting")
		}
	})
}

func TestLocalReadsDoNotShortenTheTypicalResponseTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := dialThreeReplicas(t)
		w.replicas[1].proposer.setHandler(serveLocally(echoAfter(400 * ms)))
		for range 2 { // first without an estimate, and then with one
			for range 50 {
				_, err := c.Raw().Query(t.Context(), []byte("local"))
				require.NoError(t, err)
			}
			_, err := c.Raw().Query(t.Context(), nil)
			require.NoError(t, err)
		}
		require.Zero(t, w.replicas[2].proposer.requestCount()+w.replicas[3].proposer.requestCount(), "copies")
	})
}

func TestHedgesAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := dialThreeReplicas(t)
		const rounds, batch = 20, 50
		for round := range rounds {
			for _, r := range w.replicas {
				r.proposer.setHandler(echoAfter(time.Duration(round%2) * time.Second))
			}
			for range batch {
				c.Raw().Start(t.Context(), clients.Request{ReadOnly: true})
			}
			time.Sleep(2 * time.Second)
		}
		copies := -rounds * batch
		for _, r := range w.replicas {
			copies += r.proposer.requestCount()
		}
		if copies == 0 || copies > 32+rounds*batch/10 {
			t.Errorf("the client sent %d copies of %d reads", copies, rounds*batch)
		}
	})
}

func TestLeavesASlowReplicaIfThatIsFaster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := dialThreeReplicas(t)
		for _, step := range []struct {
			slowness time.Duration
			want     clients.ReplicaID
		}{{15 * ms, 1}, {300 * ms, 2}, {0, 1}} {
			w.replicas[1].gateway.SetSlowness(step.slowness)
			time.Sleep(2 * time.Second)
			wantServedBy(t, c, step.want)
		}
	})
}

func TestLargeRequestOnlyLeavesAnUnreachableReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := dialThreeReplicas(t)
		wantServedBy(t, c, 1)
		w.replicas[1].proposer.setHandler(echoAfter(7 * time.Second))
		large := make([]byte, 100<<10)
		if reply, err := c.Raw().Query(t.Context(), large); err != nil || reply.Replica != 1 {
			t.Fatalf("slow replica: got a reply of replica %d, %v", reply.Replica, err)
		}
		w.replicas[1].socket.setPlugged(false)
		if reply, err := c.Raw().Query(t.Context(), large); err != nil || reply.Replica == 1 {
			t.Fatalf("crashed replica: got a reply of replica %d, %v", reply.Replica, err)
		}
	})
}
