package clients_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/longtest"
)

// memberInfos returns the members with the given IDs. Negative ones are learners.
func (fc *fakeCluster) memberInfos(ids ...int) []wire.MemberInfo {
	var members []wire.MemberInfo
	for _, id := range ids {
		m := wire.MemberInfo{Replica: epaxos.ReplicaID(max(id, -id))}
		if id < 0 {
			m.Role = wire.RoleLearner
		}
		m.Endpoint = fc.replicas[m.Replica].address.String()
		members = append(members, m)
	}
	return members
}

// announceMembers makes all replicas announce new members to their clients.
func (fc *fakeCluster) announceMembers(epoch epaxos.Epoch, ids ...int) {
	for _, r := range fc.replicas {
		r.gateway.SetMembers(epoch, fc.memberInfos(ids...))
	}
}

// wantConnected checks to which replicas a client is connected.
func wantConnected(t *testing.T, c *clients.Client, want ...epaxos.ReplicaID) {
	t.Helper()
	var got []epaxos.ReplicaID
	for _, r := range c.Replicas() {
		got = append(got, r.Replica)
	}
	if !slices.Equal(got, want) {
		t.Errorf("connected to %d, want %d", got, want)
	}
}

func (r *fakeReplica) wantNoClients(t *testing.T) {
	t.Helper()
	if n := r.openConnCount.Load(); n != 0 {
		t.Errorf("replica %d has %d connections, want none", r.id, n)
	}
}

// manualProposer is a proposer that keeps each request open until the test answers it.
type manualProposer struct {
	mu        sync.Mutex
	callbacks []func(wire.ClientResponse)
}

func (p *manualProposer) propose(_ gateway.Request, done func(wire.ClientResponse)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.callbacks = append(p.callbacks, done)
}

func (p *manualProposer) answerAll(answer wire.ClientResponse) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, done := range p.callbacks {
		done(answer)
	}
	n := len(p.callbacks)
	p.callbacks = nil
	return n
}

func TestClientConnectsToNewMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, 40*ms, 30*ms, 20*ms, 5*ms)
		w.announceMembers(1, 1, 2, 3)
		c := w.dial()
		time.Sleep(10 * time.Second)
		wantConnected(t, c, 1, 2, 3)
		wantServedBy(t, c, 3)
		w.announceMembers(2, 1, 2, 3, 4)
		time.Sleep(10 * time.Second)
		wantConnected(t, c, 1, 2, 3, 4)
		wantServedBy(t, c, 4)
	})
}

func TestClientLeavesRemovedMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, 40*ms, 30*ms, 10*ms)
		w.announceMembers(1, 1, 2, 3)
		c := w.dial()
		time.Sleep(5 * time.Second)
		wantServedBy(t, c, 3)
		var open manualProposer
		w.replicas[3].proposer.setHandler(open.propose)
		write := startWrite(t.Context(), c, []byte("write"))
		read := c.Raw().Start(t.Context(), clients.Request{Payload: []byte("read"), ReadOnly: true})
		time.Sleep(100 * ms)
		before := w.replicas[3].proposer.requestCount()

		// Another replica announces the new epoch first. The client must use the newest epoch.
		w.replicas[1].gateway.SetMembers(2, w.memberInfos(1, 2))
		if reply, err := read.Wait(); err != nil || reply.Replica == 3 {
			t.Errorf("what only reads went on at the former member: %+v, %v", reply, err)
		}
		for range 10 {
			if reply, err := c.Raw().Do(t.Context(), []byte("later")); err != nil || reply.Replica != 2 {
				t.Errorf("%+v, %v", reply, err)
			}
		}
		wantConnected(t, c, 1, 2)
		if n := w.replicas[3].proposer.requestCount(); n != before {
			t.Errorf("%d requests went to the former member", n-before)
		}
		time.Sleep(time.Second)
		if n := open.answerAll(wire.ClientResponse{Code: wire.CodeOK, Outcome: wire.OutcomeApplied}); n != 2 {
			t.Errorf("the former member had %d requests, want 2", n)
		}
		if reply, err := write.Wait(); err != nil || reply.Replica != 3 {
			t.Errorf("the operation in flight: %+v, %v", reply, err)
		}
		for range 60 { // the client disconnects and does not dial it again
			time.Sleep(time.Second)
			w.replicas[3].wantNoClients(t)
		}
		w.replicas[2].gateway.SetMembers(1, w.memberInfos(1, 2, 3)) // outdated
		time.Sleep(time.Second)
		wantConnected(t, c, 1, 2)
	})
}

// TestAbortedRequestsMoveToAnotherReplica checks that a client sends requests to another replica if a removed replica
// has not executed them.
func TestAbortedRequestsMoveToAnotherReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, 40*ms, 30*ms, 10*ms)
		w.announceMembers(1, 1, 2, 3)
		c := w.dial()
		time.Sleep(5 * time.Second)
		wantServedBy(t, c, 3)
		var open manualProposer
		w.replicas[3].proposer.setHandler(open.propose)
		var futures []*clients.Future
		for range 10 {
			futures = append(futures, startWrite(t.Context(), c, []byte("write")))
		}
		time.Sleep(100 * ms)
		w.announceMembers(2, 1, 2)
		open.answerAll(wire.ClientResponse{
			Code: wire.CodeUnavailable, Outcome: wire.OutcomeNotApplied, Retryable: true, Detail: "aborted",
		})
		for _, f := range futures {
			if reply, err := f.Wait(); err != nil || reply.Replica != 2 {
				t.Errorf("%+v, %v", reply, err)
			}
		}
	})
}

// executionCounter counts how often the replicas have executed each payload.
type executionCounter struct {
	mu             sync.Mutex
	countByPayload map[string]int
}

func (c *executionCounter) execute(request gateway.Request, done func(wire.ClientResponse)) {
	c.mu.Lock()
	c.countByPayload[string(request.Payload)]++
	c.mu.Unlock()
	echo(request, done)
}

// TestAClusterIsReplacedUnderLoad replaces all members one by one under load, including the one that the client dialed.
// No operation must fail or be executed twice.
func TestAClusterIsReplacedUnderLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, 10*ms, 20*ms, 30*ms, 40*ms, 50*ms, 60*ms)
		done := executionCounter{countByPayload: make(map[string]int)}
		for _, r := range w.replicas {
			r.proposer.setHandler(done.execute)
		}
		w.announceMembers(1, 1, 2, 3)
		c := w.dial()
		var operations atomic.Int64
		var workers sync.WaitGroup
		ctx, cancel := context.WithCancel(t.Context())
		for k := range 8 {
			workers.Go(func() {
				for i := 0; ctx.Err() == nil; i++ {
					payload := fmt.Sprintf("%d.%d", k, i)
					if _, err := c.Raw().Do(t.Context(), []byte(payload)); err != nil {
						t.Errorf("%s: %v", payload, err)
					}
					operations.Add(1)
				}
			})
		}
		for step := range 3 {
			time.Sleep(longtest.Pick(time.Second, 3*time.Second))
			draining, next := w.replicas[epaxos.ReplicaID(step+1)], epaxos.Epoch(2*step+2)
			w.announceMembers(next, step+1, step+2, step+3, step+4)
			time.Sleep(longtest.Pick(time.Second, 3*time.Second))
			// The leaving replica must reject the requests that it has not executed, and all new ones.
			draining.proposer.setHandler(refuseWith(wire.CodeUnavailable, wire.OutcomeNotApplied, true))
			time.Sleep(50 * ms)
			w.announceMembers(next+1, step+2, step+3, step+4)
			limit, stop := context.WithTimeout(t.Context(), 5*time.Second)
			if err := draining.gateway.Drain(limit); err != nil {
				t.Error(err)
			}
			for draining.openConnCount.Load() > 0 && limit.Err() == nil {
				time.Sleep(10 * ms)
			}
			draining.wantNoClients(t)
			stop()
			draining.stop()
		}
		time.Sleep(time.Second)
		cancel()
		workers.Wait()
		wantConnected(t, c, 4, 5, 6)
		if n := operations.Load(); n < 1000 || int(n) != len(done.countByPayload) {
			t.Errorf("%d operations, of which %d were carried out", n, len(done.countByPayload))
		}
		for payload, times := range done.countByPayload {
			if times != 1 {
				t.Errorf("violation of once: %s was carried out %d times", payload, times)
			}
		}
	})
}

func TestLearnersGetNoWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, 40*ms, 20*ms, 10*ms)
		w.announceMembers(1, 1, 2, -3)
		c := w.dial()
		time.Sleep(5 * time.Second)
		wantConnected(t, c, 1, 2, 3)
		wantServedBy(t, c, 2)
		for _, r := range c.Replicas() {
			if r.Learner != (r.Replica == 3) {
				t.Errorf("%+v", r)
			}
		}
		if _, err := c.Admin().Status(t.Context(), 3); err != nil {
			t.Errorf("a request that names a learner: %v", err)
		}
		w.replicas[1].socket.setPlugged(false)
		w.replicas[2].socket.setPlugged(false)
		write := startWrite(t.Context(), c, []byte("write"))
		time.Sleep(8 * time.Second)
		if n := w.replicas[3].proposer.requestCount(); n != 0 {
			t.Errorf("%d commands went to a learner", n)
		}
		w.announceMembers(2, 1, 2, 3) // promoted
		if reply, err := write.Wait(); clients.OutcomeOf(err) == clients.NotApplied {
			t.Errorf("%+v, %v", reply, err)
		}
		if reply, err := c.Raw().Do(t.Context(), []byte("write")); err != nil || reply.Replica != 3 {
			t.Errorf("after the promotion: %+v, %v", reply, err)
		}
		w.announceMembers(3, 1, 2, -3)
		time.Sleep(time.Second)
		if s := currentReplica(c); s == 3 {
			t.Error("a demoted member serves on")
		}
	})
}

// TestDialedEndpointIsTheLastResort checks that a client without connections dials the endpoint that was passed to
// Dial, even if it last belonged to a removed member. Another replica may use it by now.
func TestDialedEndpointIsTheLastResort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, 10*ms, 20*ms)
		w.announceMembers(1, 1, 2)
		c := w.dial()
		time.Sleep(2 * time.Second)
		w.announceMembers(2, 2)
		time.Sleep(2 * time.Second)
		wantConnected(t, c, 2)
		for range 30 {
			time.Sleep(time.Second)
			w.replicas[1].wantNoClients(t)
		}
		w.replicas[2].socket.setPlugged(false)
		w.replicas[1].gateway.SetMembers(3, w.memberInfos(1))
		if reply, err := c.Raw().Query(t.Context(), []byte("read")); err != nil || reply.Replica != 1 {
			t.Errorf("%+v, %v", reply, err)
		}
		wantConnected(t, c, 1)
	})
}

// TestOnlyMembersAnnounceMembers checks that members are ignored if a removed replica announces them.
func TestOnlyMembersAnnounceMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, 40*ms, 30*ms, 10*ms)
		w.announceMembers(1, 1, 2, 3)
		c := w.dial()
		time.Sleep(5 * time.Second)
		var open manualProposer
		w.replicas[3].proposer.setHandler(open.propose)
		write := startWrite(t.Context(), c, []byte("write")) // keeps the connection in use
		time.Sleep(100 * ms)
		w.replicas[1].gateway.SetMembers(2, w.memberInfos(1, 2))
		time.Sleep(100 * ms)
		w.replicas[3].gateway.SetMembers(1000, w.memberInfos(3))
		time.Sleep(time.Second)
		wantConnected(t, c, 1, 2)
		open.answerAll(wire.ClientResponse{Code: wire.CodeOK, Outcome: wire.OutcomeApplied})
		if _, err := write.Wait(); err != nil {
			t.Error(err)
		}
		time.Sleep(10 * time.Second)
		wantConnected(t, c, 1, 2)
	})
}
