package server_test

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/verification/poll"
)

// TestStoppedVoterIsEvicted checks that a missing voter of four is removed, and that none of the remaining three ever
// is.
func TestStoppedVoterIsEvicted(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := newCluster(t, 4)
	c.Configure = func(config *server.Config) { config.Eviction.After = 5 * time.Second }
	c.StartAll()
	client := c.Dial(ctx)
	put := func() {
		_, err := client.Put(ctx, "a", []byte("b"))
		require.NoError(t, err)
	}
	put()
	c.awaitConvergence()
	c.Crash(3)
	put()
	m := poll.Until(t, "the eviction", func() (clients.Members, bool) {
		m := c.Servers[0].StatusNow().Members
		return m, m.Epoch > 1
	})
	if len(m.Voters) != 3 || m.Voters[2].Replica != 3 || m.F != 1 {
		t.Fatalf("after the eviction: %+v", m)
	}
	put()
	evicted := c.Start(3)
	select {
	case <-evicted.Done():
	case <-ctx.Done():
		t.Error("the evicted replica is still running")
	}
	if err := evicted.Err(); !errors.Is(err, server.ErrRemoved) {
		t.Errorf("the evicted replica ended with %v", err)
	}
}

// TestEvictionKeepsF checks which voters cannot be removed, and which replica proposes a removal first.
func TestEvictionKeepsF(t *testing.T) {
	members := func(n, f, e int) *wire.Members {
		m := &wire.Members{Epoch: 7, F: f, E: e, Format: 1, NextReplica: epaxos.ReplicaID(n + 1)}
		for i := range n {
			m.Voters = append(m.Voters, wire.Member{Replica: epaxos.ReplicaID(i + 1)})
		}
		return m
	}
	for _, c := range []struct {
		n, f, e       int
		laggard, self epaxos.ReplicaID
		want          string
	}{
		{3, 1, 1, 3, 1, "none"},
		{4, 1, 1, 3, 1, "f=1 e=1 turn 0"},
		{4, 1, 1, 3, 4, "f=1 e=1 turn 2"},
		{5, 2, 2, 1, 5, "f=1 e=1 turn 3"},
		{5, 1, 0, 1, 2, "f=1 e=0 turn 0"},
		{5, 0, 0, 1, 2, "none"},
		{7, 3, 3, 1, 2, "f=2 e=2 turn 0"},
		{5, 2, 2, 1, 1, "none"},
		{5, 2, 2, 9, 1, "none"},
	} {
		got := "none"
		if next, turn := server.MembersWithout(members(c.n, c.f, c.e), c.laggard, c.self); next != nil {
			got = fmt.Sprintf("f=%d e=%d turn %d", next.F, next.E, turn)
			if err := next.Validate(); err != nil || next.Epoch != 8 || len(next.Voters) != c.n-1 {
				t.Errorf("%+v: %+v, %v", c, next, err)
			}
		}
		if got != c.want {
			t.Errorf("%+v: %s", c, got)
		}
	}
}
