package process

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/process/cluster"
)

// A user writes through the replica with the largest disk until it refuses. The others must still vote (rule U10).
func TestAdminDeletesAfterAUserHasFilledTheDisks(t *testing.T) {
	longtest.Only(t, "fills the disks of real processes")
	t.Parallel()
	c := startClusterWith(t, cluster.Options{ReplicaCount: 3, OwnDisks: true})
	run := func(args ...string) {
		result, err := c.Command(t.Context(), args...)
		require.NoError(t, err)
		require.NoError(t, result.Err())
	}
	run("access", "add", "victim", "--write", "v")
	for _, r := range c.Replicas[1:] {
		require.NoError(t, r.Disk.Shrink(100<<20)) // the logs keep some segments even without data
	}
	user, err := profile.Load(filepath.Join(c.Dir(), "victim.yaml"))
	require.NoError(t, err)
	awaitService(t, c.Replicas[0], &user)
	conn, err := dialRaw(&user, c.Replicas[0].Addr, victimIP)
	require.NoError(t, err)
	defer conn.close()
	response := wire.ClientResponse{Code: wire.CodeOK}
	for i := 0; response.Code == wire.CodeOK || response.Code == wire.CodeOverloaded; i++ {
		require.Less(t, i, 80, "the data and its headroom exceed the room on the smaller disks")
		require.NoError(t, conn.send(command(put(fmt.Sprint("v/", i), wire.ValueMax))))
		response, err = conn.receive()
		require.NoError(t, err)
	}
	require.Contains(t, response.Detail, replica.ErrDiskLow.Error())
	run("del", "--prefix", "v/")
	run("put", "space", "returns", "--timeout", "2m")
}
