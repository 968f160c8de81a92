package clients_test

import (
	"context"
	"encoding/json"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
)

// TestMembersAfterALostResponse checks that Members includes a change of this client whose response was lost, even if
// the next replica has not executed it yet.
func TestMembersAfterALostResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeCluster(t, ms)
		r := w.replicas[1]
		before := clients.Members{Epoch: 1, Format: 1, NextReplica: 2, Voters: []clients.Member{{
			Replica: 1, Addr: "a:1", Incarnation: "1", Fingerprint: "0100000000000000000000000000000000000000000000000000000000000000",
		}}}
		report := func(m clients.Members) {
			status, err := json.Marshal(clients.Status{Replica: 1, Role: clients.RoleVoter, Members: m})
			if err != nil {
				t.Error(err)
			}
			r.status.Store(&status)
		}
		report(before)
		after := before.Clone()
		after.Epoch, after.Voters[0].Name = 2, "lima"
		r.proposer.setHandler(func(request gateway.Request, done func(gateway.Answer)) {
			report(after)
			refuseWith(wire.CodeInternal, wire.OutcomeUnknown, false)(request, done)
		})
		c := w.dial()
		if got, err := c.Admin().UpdateMember(t.Context(), 1, "", "lima", clients.Force()); err != nil || got.Epoch != 2 {
			t.Fatalf("%+v, %v", got, err)
		}
		report(before) // as a replica that is behind
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if got, err := c.Admin().Members(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("violation of real-time order: epoch %d, %v", got.Epoch, err)
		}
	})
}
