package formats

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/execution/kv"
)

// Five voters keep their anchor and its deputy, and all writes that they have committed with the votes of these two.
func TestDirectoriesWithDeputiesOpen(t *testing.T) {
	forEachFixture(t, "five", func(t *testing.T, f fixture) {
		want := recorded[struct {
			Anchor     clients.ReplicaID
			Deputies   []clients.ReplicaID
			Increments int
		}](t, f, "deputies.json")
		c := startCluster(t, f, "five", kv.Machine{})
		require.Len(t, c.replicas, 5)
		for _, r := range c.replicas {
			status := r.StatusNow()
			require.Equal(t, want.Anchor, status.Anchor)
			require.Equal(t, want.Deputies, status.Deputies)
		}
		client := c.dial(t, "client.yaml")
		for id := range clients.ReplicaID(5) {
			got, err := client.Get(t.Context(), "contended", clients.AtReplica(id+1))
			require.NoError(t, err)
			require.Equal(t, fmt.Sprint(want.Increments), string(got.Value))
		}
		next, err := client.Increment(t.Context(), "contended", 1)
		require.NoError(t, err)
		require.Equal(t, fmt.Sprint(want.Increments+1), string(next.Value))
	})
}
