package undo

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/internal/hooks"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/poll"
)

// The voters agree on the time, but the clock of the client is wrong (rule E6).

// startWithClock returns one voter, and a function that sets its clock ahead of that of the test.
func startWithClock(t *testing.T) (cluster *servertest.Cluster, shift func(time.Duration)) {
	var offset atomic.Int64
	cluster = servertest.NewCluster(t, 1)
	cluster.Configure = func(config *server.Config) {
		hooks.SetNodeConfigAdapter.(func(*server.Config, func(*replica.Config)))(config, func(c *replica.Config) {
			ofClient := c.Expiry.WallClock
			c.Expiry.WallClock = func(at time.Duration) time.Duration { return ofClient(at) + time.Duration(offset.Load()) }
		})
	}
	cluster.StartAll()
	return cluster, func(d time.Duration) {
		offset.Store(int64(d))
		poll.Until(t, "the voter knows the new time", func() (any, bool) {
			agreed := cluster.Servers[0].Status().AgreedTime
			return agreed, agreed.Sub(time.Now().Add(d)).Abs() < d.Abs()/2
		})
	}
}

// Otherwise, "epaxos undo --since 10m" would take back the requests of seventy minutes. And a client that is ahead would
// keep all periods up to its own from getting their jobs.
func TestFirstRequestUsesTheTimeOfTheCluster(t *testing.T) {
	t.Parallel()
	cluster, shift := startWithClock(t)
	shift(time.Hour)
	client := cluster.Dial(t.Context())
	_, next, err := recipes.NewJobQueue("mail").EnqueueForPeriod(t.Context(), client, "digest", time.Second, nil)
	require.NoError(t, err)
	require.Greater(t, time.Until(next), time.Hour/2, "violation of jobs: a period begins by a wrong clock")
}

func TestWritesOfAClientThatIsAheadAreSelectedByTheirTime(t *testing.T) {
	t.Parallel()
	cluster, shift := startWithClock(t)
	client := cluster.Dial(t.Context())
	shift(-time.Hour) // only now, because the certificate is not valid by that time
	must(client.Put(t.Context(), "k", []byte("wrong")))(t)
	undoAll(t, client, "k", clients.Selection{Since: time.Now().Add(-2 * time.Hour)})
	require.Equal(t, "-", valuesOf(t, client, "k"))
}
