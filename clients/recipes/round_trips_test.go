package recipes_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/server/servertest"
)

// These tests run real replicas in virtual time, where processors and disks take no time. So their figures only count
// round trips, and are the same on every machine. Run them with -v to see the figures.

const regionRoundTrip = 70 * time.Millisecond

// inRegions runs a test with one client for each process, once the voters have chosen their anchor. The processes are
// spread over the regions.
func inRegions(t *testing.T, world wan.Profile, processes int, test func(*testing.T, []*clients.Client), options ...clients.Option) {
	var roundTrips []time.Duration
	for a, row := range world.RTT {
		for _, millis := range row[a+1:] {
			roundTrips = append(roundTrips, time.Duration(millis*float64(time.Millisecond)))
		}
	}
	servertest.InVirtualTime(t, len(world.Sites), roundTrips, func(t *testing.T, cluster *servertest.Cluster) {
		cluster.StartAll()
		var all []*clients.Client
		for len(all) < processes {
			all = append(all, cluster.DialRegions(t.Context(), options...)...)
		}
		for cluster.Servers[0].Status().Anchor == 0 {
			_, err := all[0].Put(t.Context(), "warm-up", nil)
			require.NoError(t, err)
		}
		test(t, all[:processes])
	})
}

func inThreeRegions(t *testing.T, processes int, test func(*testing.T, []*clients.Client), options ...clients.Option) {
	inRegions(t, wan.Uniform(3, float64(regionRoundTrip.Milliseconds())), processes, test, options...)
}

// countInLoops calls step again and again in each of several goroutines. It returns how many calls per second end after
// the warm-up.
func countInLoops(t *testing.T, loops int, warmUp, length time.Duration, step func(context.Context, int) error) float64 {
	ctx, stop := context.WithCancel(t.Context())
	var count atomic.Int64
	var wg sync.WaitGroup
	for i := range loops {
		wg.Go(func() {
			for ctx.Err() == nil {
				if err := step(ctx, i); ctx.Err() == nil && !assert.NoError(t, err) {
					return
				}
				count.Add(1)
			}
		})
	}
	time.Sleep(warmUp)
	count.Store(0)
	time.Sleep(length)
	rate := float64(count.Load()) / length.Seconds()
	stop()
	wg.Wait()
	return rate
}

func openSessions(t *testing.T, all []*clients.Client) (sessions []*recipes.Session) {
	for _, client := range all {
		session, err := recipes.NewSession(t.Context(), client, time.Minute)
		require.NoError(t, err)
		t.Cleanup(func() { assert.NoError(t, session.Close(t.Context())) }) // that context has ended by then
		sessions = append(sessions, session)
	}
	return sessions
}

func holdLock(ctx context.Context, m *recipes.Mutex, hold time.Duration) error {
	lock, err := m.Lock(ctx)
	if err != nil {
		return err
	}
	time.Sleep(hold)
	return lock.Unlock(ctx)
}

func TestRoundTripsOfLocksWithDifferentNames(t *testing.T) {
	const callers = 240
	inThreeRegions(t, 6, func(t *testing.T, all []*clients.Client) {
		sessions := openSessions(t, all)
		rate := countInLoops(t, callers, 500*time.Millisecond, 10*regionRoundTrip, func(ctx context.Context, i int) error {
			return holdLock(ctx, recipes.NewMutex(sessions[i%len(sessions)], fmt.Sprint("lock", i)), 0)
		})
		t.Logf("%d callers with a lock each: %.0f per second", callers, rate)
		require.Greater(t, rate, 0.9*callers/(2*regionRoundTrip.Seconds()))
	})
}

func TestRoundTripsOfAHandOver(t *testing.T) {
	const hold = 100 * time.Millisecond
	inThreeRegions(t, 6, func(t *testing.T, all []*clients.Client) {
		sessions := openSessions(t, all)
		rate := countInLoops(t, len(sessions), time.Second, 10*time.Second, func(ctx context.Context, i int) error {
			return holdLock(ctx, recipes.NewMutex(sessions[i], "lock"), hold)
		})
		gap := time.Duration(float64(time.Second)/rate) - hold
		t.Logf("from one holder to the next: %v", gap.Round(time.Millisecond))
		require.Less(t, gap, regionRoundTrip*11/10)
	})
}

func TestCleanUpWorksAfterItsContextHasEnded(t *testing.T) {
	inThreeRegions(t, 1, func(t *testing.T, all []*clients.Client) {
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		client := all[0]
		lease, err := client.GrantLease(ctx, time.Minute)
		require.NoError(t, err)
		_, err = client.Put(ctx, "service/worker", nil, clients.WithLease(lease.ID()))
		require.NoError(t, err)
		session, err := recipes.NewSession(ctx, client, time.Minute)
		require.NoError(t, err)
		_, err = recipes.NewMutex(session, "service/lock").Lock(ctx)
		require.NoError(t, err)

		stop()
		require.NoError(t, session.Close(ctx))
		require.NoError(t, lease.Revoke(ctx))
		left, err := client.Range(t.Context(), clients.Prefix("service/"))
		require.NoError(t, err)
		require.Empty(t, left.Pairs)
	})
}
