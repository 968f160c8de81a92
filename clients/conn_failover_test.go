package clients_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
)

const ms = time.Millisecond

// dialThreeReplicas returns a fake cluster with replicas at 10, 30 and 60 ms, and a client that is connected to all of
// them and has already finished its first probes.
func dialThreeReplicas(t *testing.T, opts ...clients.Option) (*fakeCluster, *clients.Client) {
	t.Helper()
	w := newFakeCluster(t, 10*ms, 30*ms, 60*ms)
	c := w.dial(opts...)
	time.Sleep(2 * time.Second)
	if got := currentReplica(c); got != 1 {
		t.Fatalf("replica %d serves, want 1: %+v", got, c.Replicas())
	}
	return w, c
}

// wantServedBy sends a command and checks which replica has responded.
func wantServedBy(t *testing.T, c *clients.Client, want epaxos.ReplicaID) {
	t.Helper()
	reply, err := c.Raw().Do(t.Context(), []byte("command"))
	require.NoError(t, err)
	if reply.Replica != want {
		t.Fatalf("replica %d responded, want %d: %+v", reply.Replica, want, c.Replicas())
	}
}

func TestClientChoosesTheNearestReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, 80*ms, 10*ms, 40*ms)
		c := w.dial()
		time.Sleep(time.Second)
		if got := len(c.Replicas()); got != 3 {
			t.Fatalf("connected to %d replicas, want all 3", got)
		}
		reply, err := c.Raw().Do(t.Context(), []byte("command"))
		if err != nil || reply.Replica != 2 || !reply.Fast || string(reply.Result) != "command" {
			t.Fatalf("reply %+v, %v", reply, err)
		}
		info := c.Replicas()[1]
		if info.Name != "site2" || !info.Current || info.RTT < 10*ms || info.RTT > 15*ms {
			t.Errorf("replica 2: %+v", info)
		}
	})
}

func TestMovesWhenTheNearestBecomesSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := dialThreeReplicas(t)
		w.setRTT(1, 200*ms)
		time.Sleep(10 * time.Second)
		wantServedBy(t, c, 2)
		w.setRTT(1, 10*ms)
		time.Sleep(15 * time.Second)
		wantServedBy(t, c, 1)
	})
}

func TestLeavesADrainingReplicaAtOnceAndComesBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := dialThreeReplicas(t)
		first := w.replicas[1]
		first.gateway.SetDraining(true)
		time.Sleep(20 * ms)
		wantServedBy(t, c, 2)
		if n := first.proposer.requestCount(); n != 0 {
			t.Errorf("the draining replica was given %d commands", n)
		}
		first.gateway.SetDraining(false)
		time.Sleep(3 * time.Second)
		wantServedBy(t, c, 1)
	})
}

func TestDrainingReplicaRejectsLateRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := dialThreeReplicas(t)
		w.replicas[1].gateway.SetDraining(true)
		wantServedBy(t, c, 2) // rejected by replica 1 and repeated automatically
	})
}

// TestAGracefulStopFailsNothing checks that no operation fails if a replica is drained and then stopped, as during an
// upgrade.
func TestAGracefulStopFailsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, 100*ms, 50*ms)
		c := w.dial()
		time.Sleep(5 * time.Second)
		wantServedBy(t, c, 2)
		var workers sync.WaitGroup
		ctx, cancel := context.WithCancel(t.Context())
		for k := range 16 {
			workers.Go(func() {
				for ctx.Err() == nil {
					if _, err := c.Raw().Do(t.Context(), []byte("write")); err != nil {
						t.Errorf("worker %d: %v", k, err)
					}
					time.Sleep(time.Duration(k) * ms)
				}
			})
		}
		time.Sleep(time.Second)
		if err := w.replicas[2].gateway.Drain(t.Context()); err != nil {
			t.Error(err)
		}
		w.replicas[2].stop()
		time.Sleep(time.Second)
		cancel()
		workers.Wait()
	})
}

func TestFailsOverWhenTheReplicaStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := dialThreeReplicas(t)
		w.replicas[1].stop()
		synctest.Wait()
		time.Sleep(100 * ms)
		wantServedBy(t, c, 2)
	})
}

func TestUnresponsiveReplicaIsAvoidedUntilItRecovers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := dialThreeReplicas(t)
		w.replicas[1].socket.setPlugged(false)
		time.Sleep(2500 * ms)
		wantServedBy(t, c, 2)
		time.Sleep(20 * time.Second) // until the connection times out
		if got := len(c.Replicas()); got != 2 {
			t.Fatalf("%d replicas are connected, want 2", got)
		}
		w.replicas[1].socket.setPlugged(true)
		time.Sleep(20 * time.Second)
		wantServedBy(t, c, 1)
	})
}

// TestOnlyReadsAreRepeated checks that without a session, a read that was sent to a silent replica is sent to another
// one, whereas the outcome of a write is unknown.
func TestOnlyReadsAreRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := dialThreeReplicas(t)
		w.replicas[1].socket.setPlugged(false)
		read := c.Raw().Start(t.Context(), clients.Request{Payload: []byte("read"), ReadOnly: true})
		write := startWrite(t.Context(), c, []byte("write"))
		reply, err := read.Wait()
		if err != nil || reply.Replica != 2 {
			t.Fatalf("read: %+v, %v", reply, err)
		}
		_, err = write.Wait()
		if !errors.Is(err, clients.ErrOutcomeUnknown) || clients.IsRetryable(err) {
			t.Fatalf("write: %v, want its outcome unknown", err)
		}
		for id, r := range w.replicas {
			for _, request := range r.proposer.requests {
				if string(request.Payload) == "write" {
					t.Errorf("the write reached replica %d", id)
				}
			}
		}
	})
}

// TestAStalledReplicaIsLeft checks that a client moves away from a replica that responds to probes but does not execute
// any requests, for example because it cannot reach a quorum.
func TestAStalledReplicaIsLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := dialThreeReplicas(t)
		w.replicas[1].proposer.setHandler(neverRespond)
		stuck := startWrite(t.Context(), c, []byte("stuck"))
		read := c.Raw().Start(t.Context(), clients.Request{ReadOnly: true})
		time.Sleep(4 * time.Second)
		wantServedBy(t, c, 2)
		if reply, err := read.Wait(); err != nil || reply.Replica != 2 {
			t.Errorf("read: %+v, %v", reply, err)
		}
		if _, err := stuck.Wait(); !errors.Is(err, clients.ErrOutcomeUnknown) {
			t.Errorf("stuck: %v, want its outcome unknown", err)
		}
		w.replicas[1].proposer.setHandler(echo)
		time.Sleep(time.Minute)
		wantServedBy(t, c, 1)
	})
}

// TestReadsAreNotRepeatedAtTheOnlyReplica checks that a read waits if there is no other replica, because repeating it
// would just increase the load.
func TestReadsAreNotRepeatedAtTheOnlyReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, 10*ms)
		c := w.dial()
		p := w.replicas[1].proposer
		p.setHandler(neverRespond)
		_, err := c.Raw().Query(t.Context(), nil)
		wantError(t, err, clients.CodeTimeout, clients.NotApplied)
		if n := p.requestCount(); n != 1 {
			t.Errorf("the read was sent %d times", n)
		}
	})
}

// TestAnIsolatedReplicaIsLeftAtOnce checks that a client does not wait for a replica that has reported that it has no
// quorum.
func TestAnIsolatedReplicaIsLeftAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := dialThreeReplicas(t)
		first := w.replicas[1]
		first.proposer.setHandler(neverRespond)
		read := c.Raw().Start(t.Context(), clients.Request{ReadOnly: true})
		time.Sleep(100 * ms)
		first.gateway.SetIsolated(true)
		sent := time.Now()
		reply, err := read.Wait()
		if took := time.Since(sent); err != nil || reply.Replica != 2 || took > 200*ms { // virtual time
			t.Errorf("read: %+v, %v after %v", reply, err, took)
		}
		wantServedBy(t, c, 2)
		first.proposer.setHandler(echo)
		first.gateway.SetIsolated(false)
		time.Sleep(3 * time.Second)
		wantServedBy(t, c, 1)
	})
}

func TestShortTimeoutsDoNotHideAStall(t *testing.T) {
	timeOut := func(_ gateway.Request, done func(wire.ClientResponse)) {
		time.AfterFunc(400*ms, func() { done(wire.ClientResponse{Code: wire.CodeTimeout, Outcome: wire.OutcomeUnknown}) })
	}
	for name, answer := range map[string]func(gateway.Request, func(wire.ClientResponse)){
		"by the client": neverRespond, "by the replica": timeOut,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, c := dialThreeReplicas(t, clients.WithTimeout(500*ms))
				w.replicas[1].proposer.setHandler(answer)
				for range 10 {
					if reply, err := c.Raw().Do(t.Context(), nil); err == nil {
						if reply.Replica != 2 {
							t.Fatalf("replica %d responded", reply.Replica)
						}
						return
					}
					time.Sleep(600 * ms) // no operation is in flight for a while
				}
				t.Fatal("the client stayed with a replica that let ten commands time out")
			})
		})
	}
}

func TestRefusalsAreRetriedElsewhere(t *testing.T) {
	tests := []struct {
		name    string
		code    wire.Code
		calls   int // number of attempts at the replica that rejects the operation
		staysAt epaxos.ReplicaID
	}{
		{"unavailable", wire.CodeUnavailable, 1, 2},
		{"overloaded", wire.CodeOverloaded, 2, 1},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, c := dialThreeReplicas(t)
				first := w.replicas[1].proposer
				first.setHandler(refuseWith(test.code, wire.OutcomeNotApplied, true))
				wantServedBy(t, c, 2)
				if got := first.requestCount(); got != test.calls {
					t.Errorf("%d attempts at the replica that rejects them, want %d", got, test.calls)
				}
				if got := currentReplica(c); got != test.staysAt {
					t.Errorf("replica %d serves now, want %d", got, test.staysAt)
				}
			})
		})
	}
}

func TestUnknownIsNeverRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := dialThreeReplicas(t)
		w.replicas[1].proposer.setHandler(refuseWith(wire.CodeUnavailable, wire.OutcomeUnknown, true))
		_, err := c.Raw().Do(t.Context(), []byte("write"))
		e, ok := errors.AsType[*clients.Error](err)
		if !ok || e.Outcome != clients.Unknown || e.Retryable || e.Replica != 1 || !errors.Is(err, clients.ErrUnavailable) {
			t.Fatalf("error %+v", err)
		}
		if reply, err := c.Raw().Query(t.Context(), []byte("read")); err != nil || reply.Replica != 2 {
			t.Fatalf("read: %+v, %v", reply, err)
		}
	})
}

func TestPinnedRequestsGoToTheirReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, c := dialThreeReplicas(t)
		for want := epaxos.ReplicaID(1); want <= 3; want++ {
			reply, err := c.Raw().Start(t.Context(), clients.Request{Replica: want}).Wait()
			if err != nil || reply.Replica != want {
				t.Errorf("pinned to %d: %+v, %v", want, reply, err)
			}
			status, err := c.Admin().Status(t.Context(), want)
			if err != nil || status.Replica != want {
				t.Errorf("status of %d: %+v, %v", want, status, err)
			}
		}
		_, err := c.Raw().Start(t.Context(), clients.Request{Replica: 9}).Wait()
		wantError(t, err, clients.CodeTimeout, clients.NotApplied)
	})
}

func TestRefusalsOfTheOnlyReplicaAreRetriedUntilTheDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, 10*ms)
		c := w.dial()
		p := w.replicas[1].proposer
		p.setHandler(refuseWith(wire.CodeOverloaded, wire.OutcomeNotApplied, true))
		_, err := c.Raw().Do(t.Context(), nil)
		wantError(t, err, clients.CodeTimeout, clients.NotApplied)
		if !clients.IsRetryable(err) || !errors.Is(err, clients.ErrOverloaded) {
			t.Fatalf("error %v, want a retryable one that mentions the overload", err)
		}
		if n := p.requestCount(); n < 5 || n > 40 {
			t.Errorf("%d attempts in 10 s, want backoff up to a second", n)
		}
		p.setHandler(func(request gateway.Request, done func(wire.ClientResponse)) {
			if p.requestCount()%3 != 0 {
				refuseWith(wire.CodeOverloaded, wire.OutcomeNotApplied, true)(request, done)
				return
			}
			echo(request, done)
		})
		wantServedBy(t, c, 1)
	})
}
