package compat

import (
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/experiments/loopback"
	"github.com/epaxos/epaxos/verification/poll"
)

// TestRedisKill kills agents under load. Each counter must contain all acknowledged increments, and at most one more.
func TestRedisKill(t *testing.T) {
	ctx, cluster := t.Context(), startCluster(t)
	survivor := dialRedis(t, startAgent(t, cluster, "--redis").addr, 3)
	for round := range 3 {
		victim := startAgent(t, cluster, "--redis")
		var total atomic.Int64
		var workers sync.WaitGroup
		for i := range 16 {
			client, key := dialRedis(t, victim.addr, 3), fmt.Sprint(round, "/", i)
			command := [][]any{
				{"incr", key}, {"epaxos.add", key, 1}, {"eval", "return redis.call('incr', KEYS[1])", 1, key},
			}[i%3]
			workers.Go(func() {
				var acknowledged int64
				for ; client.Do(ctx, command...).Err() == nil; acknowledged++ {
					total.Add(1)
				}
				if n, err := survivor.IncrBy(ctx, key, 0).Result(); err != nil || n < acknowledged || n > acknowledged+1 {
					t.Errorf("%v: %d were acknowledged, but the counter is %d: %v", command, acknowledged, n, err)
				}
			})
		}
		poll.Until(t, "the agent to make progress", func() (any, bool) {
			n := total.Load()
			return n, n > 300
		})
		victim.kill()
		workers.Wait()
	}
}

// TestRedisConnections writes and reads on 10,000 connections at the same time.
func TestRedisConnections(t *testing.T) {
	skipUnlessLong(t)
	agent := startAgent(t, startCluster(t), "--redis")
	conns := make([]net.Conn, 10000)
	for i := range conns {
		var err error
		conns[i], err = net.Dial("tcp", agent.addr)
		check(t, err)
		defer conns[i].Close()
	}
	for _, exchange := range [][2]string{{"incrby k# #\r\n", ":#\r\n"}, {"get k#\r\n", "$5\r\n#\r\n"}} {
		text := func(side, i int) string { return strings.ReplaceAll(exchange[side], "#", fmt.Sprint(10000+i)) }
		began := time.Now()
		for i, conn := range conns {
			_, err := io.WriteString(conn, text(0, i))
			check(t, err)
		}
		for i, conn := range conns {
			got := make([]byte, len(text(1, i)))
			if _, err := io.ReadFull(conn, got); err != nil || string(got) != text(1, i) {
				t.Fatalf("%q returned %q, %v", text(0, i), got, err)
			}
		}
		t.Logf("%q on all connections: %v", exchange[0], time.Since(began))
	}
	t.Logf("resident memory in KiB: %s", run(t, "ps", "-o", "rss=", "-p", fmt.Sprint(agent.Process.Pid)))
}

// TestRedisOverhead logs the latency of go-redis with an agent and that of the Go client. They take turns. There is one
// replica, so that they cannot choose different ones.
func TestRedisOverhead(t *testing.T) {
	skipUnlessLong(t)
	ctx, cluster := t.Context(), startClusterWith(t, loopback.Options{ReplicaCount: 1})
	indirect := dialRedis(t, startAgent(t, cluster, "--redis").addr, 3)
	direct, err := profile.Dial(ctx, cluster.Layout.ProfilePath)
	check(t, err)
	defer direct.Close()
	value := make([]byte, 64)
	compare := func(native func() (any, error), command ...any) {
		var without, with []time.Duration
		for range 2000 {
			began := time.Now()
			_, err := native()
			check(t, err)
			between := time.Now()
			check(t, indirect.Do(ctx, command...).Err())
			without, with = append(without, between.Sub(began)), append(with, time.Since(between))
		}
		a, b := percentile(without, 50), percentile(with, 50)
		t.Logf("%s: p50 %v with the Go client, %v with the agent, which adds %v", command[0], a, b, b-a)
	}
	compare(func() (any, error) { return direct.Put(ctx, "k", value) }, "set", "k", value)
	compare(func() (any, error) { return direct.Get(ctx, "k") }, "get", "k")
	compare(func() (any, error) { return direct.Increment(ctx, "n", 1) }, "incr", "n")
}
