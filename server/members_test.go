package server_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
)

// Rule N9: not even an administrator may choose the anchor.
func wantNominationOfTheAnchorRefused(t *testing.T, s *server.Server) {
	next := wire.Members{Epoch: 5, Format: wire.Format, NextReplica: 5, Voters: []wire.Member{{Replica: 1, Incarnation: 1}}}
	nomination := wire.Control{Kind: wire.ControlReconfigure, Members: &next, Anchoring: &epaxos.Anchoring{Anchor: 1}}
	answer := make(chan wire.ClientResponse, 1)
	s.Proposer().Propose(gateway.Request{Kind: wire.RequestControl, User: wire.FirstUser, Payload: wire.AppendControl(nil, &nomination)},
		func(a wire.ClientResponse) { answer <- a })
	if a := <-answer; a.Code != wire.CodeInvalid || !strings.Contains(a.Detail, "only replicas may choose the anchor") {
		t.Errorf("a nomination of the anchor: %+v", a)
	}
}

// TestMembershipChanges checks that a program can add, promote, update and remove replicas, and that a change has no
// effect if it would stop the cluster.
func TestMembershipChanges(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, 3)
	client := c.Dial(ctx)
	empty := c.StartEmpty(c.NewReplica("tokyo"))
	if member := must(client.Admin().AddMember(ctx, "tokyo", nil))(t); member.Replica != 4 || member.Addr != c.Config(3).Listen {
		t.Fatalf("the new replica is %+v", member)
	}
	fourth := empty.Await()
	before, err := client.Admin().Members(ctx)
	if err != nil || before.Epoch != 2 || len(before.Voters) != 3 || len(before.Learners) != 1 {
		t.Fatalf("%+v, %v", before, err)
	}
	after, err := client.Admin().PromoteMember(ctx, 4)
	if err != nil || after.Epoch != 3 || len(after.Voters) != 4 || after.F != 1 {
		t.Fatalf("%+v, %v", after, err)
	}
	if _, err := client.Admin().ChangeMembers(ctx, before, before); !errors.Is(err, clients.ErrSuperseded) || clients.OutcomeOf(err) != clients.NotApplied {
		t.Errorf("a change of an earlier epoch: %v", err)
	}
	if after, err = client.Admin().UpdateMember(ctx, 4, after.Voters[3].Addr); err != nil || after.Epoch != 4 {
		t.Errorf("%+v, %v", after, err)
	}
	wantNominationOfTheAnchorRefused(t, c.Servers[0])
	alone := after.Clone()
	alone.Voters = slices.Clone(alone.Voters[:1])
	alone.SetFaultTolerance(-1, -1)
	if _, err := client.Admin().ChangeMembers(ctx, after, alone); err == nil || !strings.Contains(err.Error(), "only voter") {
		t.Errorf("one voter remains: %v", err)
	}
	if _, err := client.Admin().RemoveMember(ctx, 9); err == nil || clients.OutcomeOf(err) != clients.NotApplied {
		t.Errorf("removed a replica that does not exist: %v", err)
	}
	if after, err = client.Admin().RemoveMember(ctx, 4); err != nil || len(after.Voters) != 3 ||
		len(after.Revocations) != 1 || after.Revocations[0].Name != "tokyo" {
		t.Errorf("%+v, %v", after, err)
	}
	<-fourth.Done()
	if !errors.Is(fourth.Err(), server.ErrRemoved) {
		t.Errorf("the removed replica: %v", fourth.Err())
	}
	c.Crash(2)
	if _, err := client.Admin().RemoveMember(ctx, 2); err == nil || !strings.Contains(err.Error(), "would be running") {
		t.Errorf("a change after which only one of two voters runs: %v", err)
	}
	if after, err = client.Admin().RemoveMember(ctx, 3); err != nil || len(after.Voters) != 2 {
		t.Errorf("removed a replica that is down: %+v, %v", after, err)
	}
}
