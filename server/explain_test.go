package server_test

import (
	"slices"
	"testing"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
)

// TestSlowWrites sends a write to a replica without a quorum. The replica must say what the write waits for, and
// afterwards how long each phase has taken.
func TestSlowWrites(t *testing.T) {
	ctx := testContext(t)
	c := startCluster(t, 3)
	c.startAll()
	leader := c.servers[0]
	put := func(key string) (server.Reply, error) {
		return leader.Execute(ctx, wire.AppendOp(nil, &wire.Op{Kind: wire.OpPut, Key: []byte(key)}))
	}
	must(c.dial(ctx).Put(ctx, "other", nil))(t)
	c.awaitConvergence(ctx) // the Commit may still be on its way
	c.servers[1].Abort()
	c.servers[2].Abort()
	done := make(chan error, 1)
	go func() {
		_, err := put("k")
		done <- err
	}()
	// await returns the write to k as soon as the replica reports it in a phase.
	await := func(phase clients.Phase, list func() []clients.CommandInfo) clients.CommandInfo {
		t.Helper()
		for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
			for _, one := range list() {
				if one.Phase == phase && slices.Equal(one.Keys, []string{"k"}) {
					return one
				}
			}
		}
		t.Fatalf("no write to k is in phase %q", phase)
		return clients.CommandInfo{}
	}
	for _, list := range []func() []clients.CommandInfo{
		leader.SlowWrites, func() []clients.CommandInfo { return leader.InFlight("k") },
	} {
		one := await(clients.PhaseVotes, list)
		if one.Leader != 1 || !slices.Equal(one.MissingVotes, []clients.ReplicaID{2, 3}) || len(one.Phases) != 3 {
			t.Errorf("a write without a quorum: %+v", one)
		}
	}
	if all := leader.InFlight("other"); len(all) > 0 {
		t.Errorf("in flight on another key: %+v", all)
	}
	c.start(1)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	one := await("", leader.SlowWrites)
	total := int64(0)
	for _, spent := range one.Phases {
		total += spent
	}
	if len(one.Phases) != len(clients.Phases) || total > one.Micros || one.Micros-total >= int64(len(clients.Phases)) ||
		one.LastVote != 2 {
		t.Errorf("a finished write: %+v", one)
	}
	for len(leader.InFlight("k")) > 0 && ctx.Err() == nil {
		time.Sleep(10 * time.Millisecond)
	}
	c.start(2)
	c.awaitConvergence(ctx)
}
