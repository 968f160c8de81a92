package clients_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
)

// TestClientSwitchesToANewerLineage checks that a client disconnects from the replicas of an old lineage when it finds
// a newer one, even though the epochs of the new one start again. What the client saw in the old lineage must no longer
// affect its reads, but a token of the old lineage must still be an error.
func TestClientSwitchesToANewerLineage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeClusterWithLineages(t, map[epaxos.ReplicaID]epaxos.LineageID{1: 1, 2: 1, 3: 2}, 10*ms, 20*ms, 300*ms)
		w.replicas[1].gateway.SetMembers(7, w.memberInfos(1, 2, 3))
		w.replicas[2].gateway.SetMembers(7, w.memberInfos(1, 2, 3))
		w.replicas[3].gateway.SetMembers(1, w.memberInfos(3))
		before := newMachineInLineage(1)
		w.setHandler(before.Propose)
		c := w.dial(withSession)
		if _, err := c.Put(t.Context(), "k", nil); err != nil {
			t.Fatal(err)
		}
		old := c.ReadToken()
		var asked []wire.ReadToken
		after := newMachineInLineage(2)
		w.setHandler(func(r gateway.Request, done func(wire.ClientResponse)) {
			if r.Kind != wire.RequestRead {
				after.Propose(r, done)
				return
			}
			token, err := wire.DecodeReadToken(r.Token)
			if err != nil {
				t.Error(err)
			}
			asked = append(asked, token)
			if token.LineageID == 1 {
				done(wire.ClientResponse{Code: wire.CodeOtherLineage, Outcome: wire.OutcomeNotApplied})
				return
			}
			after.Propose(r, done)
		})
		time.Sleep(10 * time.Second)
		wantConnected(t, c, 3)
		if _, err := c.Get(t.Context(), "k", clients.SessionConsistent); err != nil || asked[0].Epoch != 0 {
			t.Errorf("a session read: %v, by token %+v", err, asked)
		}
		if _, err := c.Get(t.Context(), "k", old); !errors.Is(err, clients.ErrLineage) || len(asked) != 2 {
			t.Errorf("a read with a token of the old lineage: %v after %d requests", err, len(asked))
		}
		if _, err := c.Put(t.Context(), "k", nil); err != nil {
			t.Errorf("a write, in another session: %v", err)
		}
	})
}

// TestWithLineage checks that replicas of an earlier lineage than that of the client are rejected, and that the
// client moves to later ones.
func TestWithLineage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeClusterWithLineages(t, map[epaxos.ReplicaID]epaxos.LineageID{1: 5}, 10*ms)
		_, err := w.tryDial(clients.WithLineage(6))
		if err == nil || !strings.Contains(err.Error(), "restored or continued without this replica") {
			t.Errorf("connected to a replica of an earlier lineage: %v", err)
		}
		wantConnected(t, w.dial(clients.WithLineage(4)), 1)
	})
}
