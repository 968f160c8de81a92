package process

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/replica"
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
	writer := addUser(t, c, "writer", "v/")
	for _, r := range c.Replicas[1:] {
		require.NoError(t, r.Disk.Shrink(100<<20)) // the logs keep some segments even without data
	}
	client := writer.awaitService(t, c.Replicas[0], "v/ready")
	var err error
	for i := 0; !strings.Contains(fmt.Sprint(err), replica.ErrDiskLow.Error()); i++ {
		require.Less(t, i, 80, "the data and its headroom exceed the room on the smaller disks: %v", err)
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second) // the client repeats a refused put until then
		_, err = client.Put(ctx, fmt.Sprint("v/", i), randomBytes(largestValue))
		cancel()
	}
	run("del", "--prefix", "v/")
	run("put", "space", "returns", "--timeout", "2m")
}
