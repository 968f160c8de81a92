package compat

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/epaxos/epaxos/experiments/loopback"
	"github.com/epaxos/epaxos/experiments/wan"
)

func percentile(durations []time.Duration, p int) time.Duration {
	slices.Sort(durations)
	return durations[(len(durations)-1)*p/100].Round(time.Microsecond)
}

const incrementScript = "return redis.call('incr', KEYS[1])"

// redisAgent is the agent of a region, with a client.
type redisAgent struct {
	*goredis.Client
	users *regionalUsers
	addr  string
}

// startRedisRegions starts an agent next to each replica.
func startRedisRegions(t *testing.T, cluster *loopback.Cluster) (agents []redisAgent) {
	for region := range cluster.Replicas {
		users := connectInRegion(t, cluster, region, cluster.Layout.ProfilePath)
		addr := serveRedisFor(t, users.Users)
		agents = append(agents, redisAgent{dialRedis(t, addr, 3), users, addr})
		check(t, agents[region].Del(t.Context(), "opens the session").Err())
	}
	return agents
}

// TestRedisRoundTrips checks the table of commands in docs/agent.md, with pipelines of 30 times the same commands on
// different keys. It logs the times, which depend on the machine.
func TestRedisRoundTrips(t *testing.T) {
	t.Parallel()
	agents := startRedisRegions(t, startRegions(t))
	tests := []struct {
		commands   string
		roundTrips int
	}{
		{"set a# 1 ex 900", 1}, {"get a#", 1}, {"get a#, expire a# 900", 1}, {"incr a#, getdel a#", 1},
		{"multi, incr a#, expire a# 900, exec", 1}, {"append a# 1, get b#", 2}, {"eval SCRIPT 1 a#, get b#", 2},
		{"eval SCRIPT 1 same", 2}, {"epaxos.add c# 1", 1},
		{"epaxos.add c# 1, epaxos.peek c#", 2}, // the first one is to the nearest replica
	}
	for i, test := range tests {
		a := agents[i%len(agents)]
		var counts []int
		var times []time.Duration
		for range 3 { // a pipeline may arrive in parts, and a keep-alive can lengthen a chain, so the best attempt counts
			pipeline := a.Pipeline()
			for n := range 30 {
				for command := range strings.SplitSeq(strings.ReplaceAll(test.commands, "#", fmt.Sprint(n)), ",") {
					var args []any
					for word := range strings.FieldsSeq(command) {
						args = append(args, strings.ReplaceAll(word, "SCRIPT", incrementScript))
					}
					pipeline.Do(t.Context(), args...)
				}
			}
			before, began := a.users.chainLength(), time.Now()
			if _, err := pipeline.Exec(t.Context()); !errors.Is(err, goredis.Nil) {
				check(t, err)
			}
			counts, times = append(counts, a.users.chainLength()-before), append(times, time.Since(began))
		}
		t.Logf("%s: %d round trips, in the time of %.1f", test.commands, slices.Min(counts), float64(slices.Min(times))/float64(roundTrip))
		if slices.Min(counts) > test.roundTrips {
			t.Errorf("%s: took %v round trips, want %d", test.commands, counts, test.roundTrips)
		}
	}
}

// TestRedisRegions shares a counter between five emulated regions. It logs the latencies, which depend on the machine.
func TestRedisRegions(t *testing.T) {
	skipUnlessLong(t)
	ctx := t.Context()
	world, err := wan.Named("wan5")
	check(t, err)
	regions := startRedisRegions(t, startClusterWith(t, loopback.Options{ReplicaCount: 5, Profile: &world}))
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
						n, err := count(region.Client).Int64()
						part[j] = time.Since(began)
						if err != nil {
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
	limit("script", 8, func(c *goredis.Client) *goredis.Cmd { return c.Eval(ctx, incrementScript, []string{"script"}) })
}
