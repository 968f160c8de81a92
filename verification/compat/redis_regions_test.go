package compat

import (
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/experiments/loopback"
	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/verification/poll"
)

func percentile(durations []time.Duration, p int) time.Duration {
	slices.Sort(durations)
	return durations[(len(durations)-1)*p/100].Round(time.Microsecond)
}

// TestRedisRegions shares a counter between five emulated regions. It logs the latencies, which depend on the machine.
func TestRedisRegions(t *testing.T) {
	skipUnlessLong(t)
	ctx := t.Context()
	world, err := wan.Named("wan5")
	check(t, err)
	cluster := startClusterWith(t, loopback.Options{ReplicaCount: 5, Profile: &world})
	var regions []*goredis.Client
	for i := range 5 {
		addr, client := serveRedis(t, cluster, clients.WithPacketConn(func() (net.PacketConn, error) {
			return cluster.Emulator.Listen(5+i, "udp", "127.0.0.1:0")
		}))
		poll.Until(t, "the agent to use the nearest replica", func() (any, bool) {
			replicas := client.Replicas()
			return replicas, slices.ContainsFunc(replicas, func(r clients.ReplicaInfo) bool { return r.Current && int(r.Replica) == i+1 })
		})
		regions = append(regions, dialRedis(t, addr, 3))
		check(t, regions[i].Del(ctx, "opens the session").Err())
	}
	const workers = 2 // workers in each region
	// limit runs a rate limiter on key: each worker calls count for each of its requests. The limit is half of all
	// requests.
	limit := func(key string, requests int, count func(*goredis.Client) *goredis.Cmd) {
		total := int64(len(regions) * workers * requests)
		var admitted atomic.Int64
		var running sync.WaitGroup
		took := make([][]time.Duration, len(regions))
		for i, region := range regions {
			took[i] = make([]time.Duration, workers*requests)
			for part := range slices.Chunk(took[i], requests) {
				running.Go(func() {
					for j := range part {
						began := time.Now()
						n, err := count(region).Int64()
						if part[j] = time.Since(began); err != nil {
							t.Errorf("%s: %v", world.Sites[i], err)
						} else if n <= total/2 {
							admitted.Add(1)
						}
					}
				})
			}
		}
		running.Wait()
		t.Logf("%s: %d requests, limit %d, admitted %d", key, total, total/2, admitted.Load())
		for i, region := range regions {
			t.Logf("  %s: nearest quorum %v ms, p50 %v, max %v",
				world.Sites[i], world.NearestQuorumRTT(i, 3), percentile(took[i], 50), percentile(took[i], 100))
			if sum, err := region.Get(ctx, key).Int64(); err != nil || sum != total {
				t.Errorf("%s reads %d, want %d: %v", world.Sites[i], sum, total, err)
			}
		}
	}
	limit("add", 50, func(c *goredis.Client) *goredis.Cmd {
		if added := c.Do(ctx, "epaxos.add", "add", 1, "ex", 600); added.Err() != nil {
			return added
		}
		return c.Do(ctx, "epaxos.peek", "add")
	})
	limit("incr", 20, func(c *goredis.Client) *goredis.Cmd { return c.Do(ctx, "incr", "incr") })
	limit("script", 8, func(c *goredis.Client) *goredis.Cmd {
		for {
			result := c.Eval(ctx, "return redis.call('incr', KEYS[1])", []string{"script"})
			if !goredis.HasErrorPrefix(result.Err(), "NOTAPPLIED") {
				return result
			}
		}
	})
}
