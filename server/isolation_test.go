package server_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

// TestReplicaWithoutAQuorumSaysSo checks rule L16 with real clients, and with more writes than a window holds.
func TestReplicaWithoutAQuorumSaysSo(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, 3)
	client, flood := c.Dial(ctx), c.Dial(ctx, clients.WithoutSession(), clients.WithInFlight(2000))
	must(client.Put(ctx, "k", []byte("old")))(t)
	watch := must(client.Watch(ctx, clients.SingleKey("k")))(t)
	c.awaitConvergence()
	c.Stop(1)
	c.Stop(2)
	poll.Until(t, "the clients to notice", func() (int, bool) {
		n := len(client.Replicas()) + len(flood.Replicas())
		return n, n == 2
	})
	keys := client.Begin(ctx, clients.OpRange(clients.Prefix("k")))
	flood.Begin(ctx, clients.OpPut("pending", nil))
	poll.Until(t, "the put to be proposed or refused", func() (int, bool) {
		s := c.Servers[0].StatusNow()
		return s.InFlight, s.InFlight > 0 || s.Isolated
	})
	command := client.Begin(ctx, clients.OpRange(clients.Prefix("pending"))) // it meets the put (rule Q10)
	var writes []*clients.Pending
	for i := range 1500 {
		writes = append(writes, flood.Begin(ctx, clients.OpPut(fmt.Sprint("flood/", i), make([]byte, 2000)))) // exceeds a window
	}

	_, err := watch.Next(ctx)
	require.ErrorIs(t, err, clients.ErrIsolated)
	_, err = keys.Wait()
	require.ErrorIs(t, err, clients.ErrIsolated)
	_, err = command.Wait()
	require.ErrorIs(t, err, clients.ErrIsolated)
	_, err = writes[len(writes)-1].Wait()
	require.ErrorIs(t, err, clients.ErrIsolated)
	_, err = client.Put(ctx, "k", []byte("refused"))
	require.ErrorIs(t, err, clients.ErrIsolated)
	require.Equal(t, clients.NotApplied, clients.OutcomeOf(err))
	for _, err := range recipes.Observe(ctx, client, "election") {
		require.ErrorIs(t, err, clients.ErrIsolated)
	}
	require.Equal(t, "old", string(must(client.Get(ctx, "k", clients.Stale))(t).Value))
	require.True(t, c.Servers[0].StatusNow().Isolated)

	c.Start(1)
	poll.Until(t, "a write", func() (error, bool) {
		_, err := client.Put(ctx, "k", []byte("new"))
		return err, err == nil
	})
	require.Equal(t, "new", string(must(watch.Next(ctx))(t).Value))
	applied := 0
	for _, write := range writes {
		if _, err := write.Wait(); !errors.Is(err, clients.ErrIsolated) {
			require.NoError(t, err)
			applied++
		}
	}
	require.EqualValues(t, applied, must(client.Range(ctx, clients.Prefix("flood/"), clients.CountOnly()))(t).Count)
}

// TestDemotedVoterIsNoLongerIsolated checks that clients read from a learner that was isolated as a voter.
func TestDemotedVoterIsNoLongerIsolated(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, 3)
	c.Stop(2)
	client := c.Dial(ctx)
	current := must(client.Admin().Members(ctx))(t)
	next := current.Clone()
	next.Voters, next.Learners = next.Voters[:2:2], next.Voters[2:]
	next.SetFaultTolerance(-1, -1)
	must(client.Admin().ChangeMembers(ctx, current, next))(t)
	must(client.Put(ctx, "k", nil))(t)
	c.Stop(0)
	c.Stop(1)
	demoted := c.Start(2)
	poll.Until(t, "the isolation", func() (any, bool) { return nil, demoted.StatusNow().Isolated })
	c.Start(0)
	c.Start(1)
	poll.Until(t, "the demotion", func() (clients.Role, bool) {
		role := demoted.StatusNow().Role
		return role, role == clients.RoleLearner
	})
	c.Stop(1) // the other voter has no quorum, so clients prefer the learner
	poll.Until(t, "a read at the learner", func() (clients.ReplicaID, bool) {
		result, err := client.Get(ctx, "k", clients.Stale)
		return result.Replica, err == nil && result.Replica == 3
	})
}
