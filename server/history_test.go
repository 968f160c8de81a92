package server_test

import (
	"bytes"
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/verification/poll"
)

// restoreAlone merges the directory of a stopped replica, and restores it at the same address, without the others.
func (c *cluster) restoreAlone(ctx context.Context, t *testing.T, i int) {
	merged := must(server.Merge(ctx, server.MergeOptions{Dirs: []string{c.Config(i).Dir}}, c.Machine))(t)
	var backup bytes.Buffer
	require.NoError(t, errors.Join(merged.WriteBackup(ctx, &backup), merged.Close()))
	options, configure := c.formOptions(), c.Configure
	options.Endpoints, options.BackupReader = []string{c.Config(i).Listen}, &backup
	c.Configure = func(config *server.Config) { config.Join = options.Endpoints }
	empty := c.restartEmpty(i)[0]
	c.Configure = configure
	must(server.Form(ctx, options))(t)
	empty.Await()
}

func TestOldQuorumStopsAfterARestore(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), startCluster(t, 3)
	client := c.Dial(ctx)
	before := must(client.Put(ctx, "k", nil))(t).Version
	client.Close()
	for i := range 3 {
		c.Stop(i)
	}
	c.restoreAlone(ctx, t, 0)
	restored := must(c.Dial(ctx).Put(ctx, "new", nil))(t).Version
	require.Greater(t, restored, before+1e9)

	old := []*server.Server{
		must(server.Open(c.Config(1), kv.Machine{}))(t), must(server.Open(c.Config(2), kv.Machine{}))(t),
	}
	for _, s := range old {
		poll.Until(t, "the end of an old replica", func() (error, bool) { return s.Err(), s.Err() != nil })
		require.ErrorIs(t, s.Close(), server.ErrSuperseded)
	}
	c.Stop(0)
	_, err := server.Open(c.Config(1), kv.Machine{})
	require.ErrorIs(t, err, server.ErrSuperseded, "it must remember, if the new cluster is out of reach")

	// The old side is the one to keep, after all.
	c.restoreAlone(ctx, t, 1)
	client = c.Dial(ctx)
	require.False(t, must(client.Get(ctx, "new"))(t).Found)
	require.Greater(t, must(client.Put(ctx, "new", nil))(t).Version, restored)
}

// Without a backup, nothing is left of the earlier lineage, whose tokens a resource may still remember.
func TestClusterThatIsFormedAgainBeginsAboveTheOldOne(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), newHastyCluster(t, 1, false)
	var last uint64
	for range 2 {
		empty := c.restartEmpty(0)[0]
		must(server.Form(ctx, c.formOptions()))(t)
		empty.Await()
		client := c.Dial(ctx)
		require.Greater(t, must(client.Put(ctx, "k", nil))(t).Version, last)
		last = must(client.Put(ctx, "k", nil))(t).Version
		require.Less(t, last, uint64(1<<53))
		client.Close()
		c.Stop(0)
	}
}

func TestEmptyReplicaOnlyObeysItsAdminUser(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), newCluster(t, 1)
	c.Configure = func(config *server.Config) { config.AdminUser = "ops" }
	empty := c.restartEmpty(0)[0]
	options := c.formOptions()
	_, err := server.Form(ctx, options)
	require.ErrorContains(t, err, "only the user ops may form")

	file, _, err := bootstrap.NewUser(c.Dir, "ops")
	require.NoError(t, err)
	options.TLS = must(profile.Load(file))(t).TLS
	must(server.Form(ctx, options))(t)
	empty.Await()
	ops := must(profile.Dial(ctx, file))(t)
	defer ops.Close()
	require.Equal(t, []clients.User{{Name: "ops", Admin: true}}, must(ops.Admin().Users(ctx))(t))
}
