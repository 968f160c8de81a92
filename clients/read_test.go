package clients_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
)

// reads returns the reads that a fake replica has received.
func (p *fakeProposer) reads() (reads []gateway.Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range p.requests {
		if r.Kind == wire.RequestRead {
			reads = append(reads, r)
		}
	}
	return reads
}

// TestTokensOfSessionReads checks that a session read includes the client's own writes and the tokens of other
// clients.
func TestTokensOfSessionReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, m := newFakeCluster(t, 10*ms), newMachine()
		w.shareMachine(m)
		writer, reader := w.dial(), w.dial()
		for range 3 {
			_, err := writer.Put(t.Context(), "k", []byte("v"))
			require.NoError(t, err)
		}
		text, err := writer.ReadToken().MarshalText()
		require.NoError(t, err)
		var token clients.ReadToken
		require.NoError(t, token.UnmarshalText(text))
		read := func(c *clients.Client, options ...clients.ReadOption) wire.ReadToken {
			if _, err := c.Get(t.Context(), "k", options...); err != nil {
				t.Fatal(err)
			}
			reads := w.replicas[1].proposer.reads()
			r := reads[len(reads)-1]
			sent, err := wire.DecodeReadToken(r.Token)
			if err != nil || r.Consistency != wire.SessionConsistency {
				t.Fatalf("consistency %d, %v", r.Consistency, err)
			}
			return sent
		}
		if sent := read(writer, clients.SessionConsistent); sent.Epoch != 1 || sent.Deps[0] < 3 {
			t.Errorf("a session read after 3 writes names %+v", sent)
		}
		if sent := read(reader, clients.SessionConsistent); sent.Epoch != 0 {
			t.Errorf("a session read of a client that has seen nothing names %+v", sent)
		}
		if sent := read(reader, token); sent.Epoch != 1 || sent.Deps[0] < 3 {
			t.Errorf("a read with the token %v names %+v", token, sent)
		}
		reader.AdvanceReadToken(token)
		if sent := read(reader, clients.SessionConsistent); sent.Epoch != 1 || sent.Deps[0] < 3 {
			t.Errorf("a session read after Observe(%v) names %+v", token, sent)
		}
	})
}

// TestReplicasForReads checks that stale reads are sent to the nearest replica, including learners, and other reads
// to the nearest voter, or to another one if they cannot be served there.
func TestReplicasForReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, 30*ms, 40*ms, 10*ms)
		c := w.dial()
		members := w.members()
		members[2].Role = wire.RoleLearner
		for _, r := range w.replicas {
			r.gateway.SetMembers(2, members)
		}
		synctest.Wait()
		for range 20 { // until all round trips are measured
			_, err := c.Admin().Status(t.Context(), 0)
			require.NoError(t, err)
		}
		get := func(options ...clients.ReadOption) epaxos.ReplicaID {
			reply, err := c.Raw().Query(t.Context(), []byte("q"), options...)
			require.NoError(t, err)
			return reply.Replica
		}
		if at := get(clients.Stale); at != 3 {
			t.Errorf("a stale read went to replica %d, want the learner 3", at)
		}
		if at := get(); at != 1 {
			t.Errorf("a linearizable read went to replica %d, want 1", at)
		}
		if at := get(clients.SessionConsistent, clients.AtReplica(2)); at != 2 {
			t.Errorf("a read at replica 2 went to replica %d", at)
		}
		w.replicas[1].proposer.setHandler(refuseWith(wire.CodeUnavailable, wire.OutcomeNotApplied, true))
		w.replicas[3].proposer.setHandler(refuseWith(wire.CodeUnavailable, wire.OutcomeNotApplied, true))
		if at := get(clients.SessionConsistent); at != 2 {
			t.Errorf("replica %d served a read that replica 1 rejected, want 2", at)
		}
		if at := get(clients.Stale); at != 2 {
			t.Errorf("replica %d served a stale read that the learner rejected, want 2", at)
		}
	})
}
