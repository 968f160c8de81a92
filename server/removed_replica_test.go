package server_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
)

func TestRemovedReplicaWithALaterLineageGetsNoClients(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), newHastyCluster(t, 3, false)
	c.StartAll()
	admin := c.Dial(ctx)
	must(admin.Put(ctx, "colour", []byte("blue")))(t)
	c.Stop(2)
	must(admin.Admin().RemoveMember(ctx, 3, clients.Force()))(t)
	awaitVoters(t, c.Servers[0], 1, 2)
	awaitVoters(t, c.Servers[1], 1, 2)
	c.restoreAlone(ctx, t, 2)

	must(c.Dial(ctx).Put(ctx, "colour", []byte("green")))(t)
	require.Equal(t, "green", string(must(admin.Get(ctx, "colour", clients.AtReplica(1)))(t).Value))
}
