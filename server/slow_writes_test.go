package server_test

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

// TestSlowWrites sends a write to a replica without a quorum. The replica must say what the write waits for, and
// afterwards how long each phase has taken.
func TestSlowWrites(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, 3)
	leader := c.Servers[0]
	put := func(key string) (server.Reply, error) {
		return leader.Execute(ctx, wire.AppendOp(nil, &wire.Op{Kind: wire.OpPut, Key: []byte(key)}))
	}
	must(c.Dial(ctx).Put(ctx, "other", nil))(t)
	c.awaitConvergence() // the Commit may still be on its way
	c.Crash(1)
	c.Crash(2)
	done := make(chan error, 1)
	go func() {
		_, err := put("k")
		done <- err
	}()
	// await returns the write to k as soon as the replica reports it in a phase.
	await := func(phase clients.Phase, list func() []clients.CommandInfo) clients.CommandInfo {
		t.Helper()
		matches := func(w clients.CommandInfo) bool { return w.Phase == phase && slices.Equal(w.Keys, []string{"k"}) }
		writes := poll.Until(t, fmt.Sprintf("a write to k in phase %q", phase), func() ([]clients.CommandInfo, bool) {
			writes := list()
			return writes, slices.ContainsFunc(writes, matches)
		})
		return writes[slices.IndexFunc(writes, matches)]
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
	c.Start(1)
	require.NoError(t, <-done)
	one := await("", leader.SlowWrites)
	total := int64(0)
	for _, spent := range one.Phases {
		total += spent
	}
	if len(one.Phases) != len(clients.Phases) || total > one.Micros || one.Micros-total >= int64(len(clients.Phases)) ||
		one.LastVote != 2 {
		t.Errorf("a finished write: %+v", one)
	}
	poll.Until(t, "the finished write to leave the list", func() ([]clients.CommandInfo, bool) {
		inFlight := leader.InFlight("k")
		return inFlight, len(inFlight) == 0
	})
	c.Start(2)
	c.awaitConvergence()
}

func TestSlowReplicaHandsOverItsClients(t *testing.T) {
	t.Parallel()
	longtest.Only(t, "a replica has to be slow for seconds")
	ctx := testContext(t)
	var stall atomic.Int64
	c := newCluster(t, 3)
	c.Configure = func(config *server.Config) {
		if config.Name != "n1" {
			return
		}
		var woke time.Time
		config.Trace = func(string) { // runs on the event loop
			if time.Since(woke) > 20*time.Millisecond {
				time.Sleep(time.Duration(stall.Load()))
				woke = time.Now()
			}
		}
	}
	c.StartAll()
	client := c.Dial(ctx)
	for i, began := 0, time.Now(); ; i++ {
		stall.Store(int64(100*time.Millisecond + time.Since(began)/50)) // the others may be slow, too
		result, err := client.Put(ctx, fmt.Sprint(i), nil)
		require.NoError(t, err)
		s := c.Servers[0].Status()
		if result.Replica != 1 && s.SlownessMS > 0 && strings.Contains(fmt.Sprint(s.Warnings), "slower") {
			break
		}
		time.Sleep(20 * time.Millisecond) // limits the load
	}
	stall.Store(0)
}
