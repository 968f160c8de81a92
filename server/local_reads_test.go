package server_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/verification/poll"
)

type replicaIDs = []clients.ReplicaID

// awaitLocalRead reads a key at a replica until the read is local. Each read must return the value.
func awaitLocalRead(ctx context.Context, t *testing.T, c *clients.Client, at clients.ReplicaID, key, value string) {
	t.Helper()
	poll.Until(t, "a local read", func() (clients.Result, bool) {
		r, err := c.Get(ctx, key, clients.AtReplica(at))
		if clients.IsRetryable(err) { // a replica that has just started may be catching up (rule L18)
			return r, false
		}
		require.NoError(t, err)
		require.Equal(t, value, string(r.Value))
		return r, r.Local
	})
}

func TestOnlyLocalReadersReadTheirPrefixesLocally(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, 3)
	client := c.Dial(ctx)
	must(client.Admin().SetLocalReaders(ctx, "config/", replicaIDs{1, 2}))(t)
	for _, value := range []string{"blue", "red"} {
		must(client.Put(ctx, "config/a", []byte(value)))(t)
		awaitLocalRead(ctx, t, client, 1, "config/a", value)
		awaitLocalRead(ctx, t, client, 2, "config/a", value)
	}
	require.False(t, must(client.Get(ctx, "config/a", clients.AtReplica(3)))(t).Local)
	require.False(t, must(client.Get(ctx, "other", clients.AtReplica(1)))(t).Local)
	require.False(t, must(client.Get(ctx, "config/a", clients.AtReplica(1), clients.Stale))(t).Local)
	require.EqualValues(t, 2, c.Servers[0].StatusNow().LocalReads)
	poll.Until(t, "the status to show grants", func() (any, bool) { return nil, c.Servers[0].StatusNow().HasGrants })
	require.False(t, c.Servers[2].StatusNow().HasGrants)

	must(client.Admin().RemoveLocalReaders(ctx, "config/"))(t)
	require.False(t, must(client.Get(ctx, "config/a", clients.AtReplica(1)))(t).Local)
}

func TestLocalReadsObeyARevokedRight(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, 3)
	admin := c.Dial(ctx)
	file, _, err := bootstrap.NewUser(c.Dir, "shop")
	require.NoError(t, err)
	require.NoError(t, admin.Admin().SetUser(ctx, clients.User{Name: "shop", Read: []string{"config/"}}))
	shop := must(profile.Dial(ctx, file))(t)
	defer shop.Close()
	_, err = shop.Admin().SetLocalReaders(ctx, "config/", replicaIDs{1}, clients.Force())
	require.ErrorIs(t, err, clients.ErrForbidden)

	must(admin.Admin().SetLocalReaders(ctx, "config/", replicaIDs{1, 2, 3}))(t)
	must(admin.Put(ctx, "config/a", []byte("secret")))(t)
	for id := range clients.ReplicaID(3) {
		awaitLocalRead(ctx, t, shop, id+1, "config/a", "secret")
	}
	require.NoError(t, admin.Admin().SetUser(ctx, clients.User{Name: "shop", Read: []string{"other/"}}))
	for id := range clients.ReplicaID(3) {
		_, err := shop.Get(ctx, "config/a", clients.AtReplica(id+1))
		require.ErrorIs(t, err, clients.ErrForbidden)
	}
}

func TestWaitsForACrashedLocalReaderAreReported(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, 3)
	client := c.Dial(ctx)
	must(client.Admin().SetLocalReaders(ctx, "config/", replicaIDs{3}))(t)
	attempt := 0
	// On a slow machine, the grants can end before the write begins.
	poll.Until(t, "a write that has waited for replica 3", func() ([]clients.CommandInfo, bool) {
		attempt++
		key := fmt.Sprint("config/", attempt)
		awaitLocalRead(ctx, t, client, 3, key, "")
		c.Crash(2)
		must(c.Servers[0].Execute(ctx, client.Txn(ctx).Then(clients.OpPut(key, []byte("new"))).Payload()))(t)
		c.Start(2)
		awaitLocalRead(ctx, t, client, 3, key, "new")
		all := c.Servers[0].SlowWrites()
		isCounted := c.Servers[0].StatusNow().ReaderWaits > 0 // a new epoch resets it
		return all, isCounted && slices.ContainsFunc(all, func(w clients.CommandInfo) bool { return w.AwaitedReader == 3 })
	})
}

func TestMembershipChangesKeepTheLocalReadersThatVote(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	admin := startCluster(t, 3).Dial(ctx).Admin()
	must(admin.SetLocalReaders(ctx, "b/", replicaIDs{3}))(t)
	set := must(admin.SetLocalReaders(ctx, "a/", replicaIDs{3, 1, 3}))(t)
	want := []clients.LocalPrefix{{Prefix: "a/", Readers: replicaIDs{1, 3}}, {Prefix: "b/", Readers: replicaIDs{3}}}
	require.Equal(t, want, set.LocalReads)
	require.Equal(t, set.Epoch, must(admin.SetLocalReaders(ctx, "a/", replicaIDs{1, 3}))(t).Epoch)
	require.Equal(t, set.Epoch, must(admin.RemoveLocalReaders(ctx, "a"))(t).Epoch)

	updated := must(admin.UpdateMember(ctx, 1, set.Voters[0].Addr))(t)
	require.Equal(t, want, must(admin.LocalReaders(ctx))(t))
	must(admin.RemoveLocalReaders(ctx, "b/"))(t)
	_, err := admin.ChangeMembers(ctx, updated, updated)
	require.ErrorIs(t, err, clients.ErrSuperseded, "an outdated copy must not bring the prefix back")

	current := must(admin.SetLocalReaders(ctx, "b/", replicaIDs{3}))(t)
	next := current.Clone()
	next.Voters, next.Learners = next.Voters[:2], next.Voters[2:]
	next.SetFaultTolerance(-1, -1)
	want = []clients.LocalPrefix{{Prefix: "a/", Readers: replicaIDs{1}}}
	require.Equal(t, want, must(admin.ChangeMembers(ctx, current, next))(t).LocalReads)
	require.Equal(t, want, must(admin.LocalReaders(ctx))(t))

	for _, c := range []struct {
		prefix  string
		readers replicaIDs
		says    string
	}{
		{"c/", replicaIDs{1, 3}, "replica 3 is a learner"},
		{"c/", replicaIDs{9}, "replica 9 is not a member"},
		{"c/", nil, "at least one"},
		{"\xff", replicaIDs{1}, "not valid UTF-8"},
		{strings.Repeat("c", clients.LocalPrefixBytesMax+1), replicaIDs{1}, "the limit is"},
	} {
		_, err := admin.SetLocalReaders(ctx, c.prefix, c.readers)
		require.ErrorContains(t, err, c.says)
		require.Equal(t, clients.NotApplied, clients.OutcomeOf(err))
	}
}

func TestRestoredClusterHasNoLocalReaders(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, 1)
	must(c.Dial(ctx).Admin().SetLocalReaders(ctx, "", replicaIDs{1}))(t)
	c.Stop(0)
	c.restoreAlone(ctx, t, 0)
	require.Empty(t, c.Servers[0].Status().Members.LocalReads)
}
