package compat

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/go-redsync/redsync/v4"
	redsyncpool "github.com/go-redsync/redsync/v4/redis/goredis/v9"
	goredis "github.com/redis/go-redis/v9"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/agent/redis"
	clientprofile "github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/experiments/loopback"
	"github.com/epaxos/epaxos/verification/poll"
)

// serveRedis runs an agent in this process, and returns its address.
func serveRedis(t *testing.T, cluster *loopback.Cluster) string {
	users, err := agent.Connect(t.Context(), clientprofile.Source{File: cluster.Layout.ProfilePath}, nil)
	check(t, err)
	t.Cleanup(func() { check(t, users.Close()) })
	return serveRedisFor(t, users)
}

func serveRedisFor(t *testing.T, users *agent.Users) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	server := redis.NewServer(users, redis.Options{})
	go server.Serve(listener)
	t.Cleanup(func() { check(t, server.Close()) })
	return listener.Addr().String()
}

func dialRedis(t *testing.T, addr string, protocol int) *goredis.Client {
	client := goredis.NewClient(&goredis.Options{Addr: addr, Protocol: protocol, MaxRetries: -1, ReadTimeout: time.Minute})
	t.Cleanup(func() { client.Close() })
	return client
}

func portOf(addr string) string { return addr[strings.LastIndex(addr, ":")+1:] }

func TestRedisPrograms(t *testing.T) {
	t.Parallel()
	agents := startRedisRegions(t, startRegions(t))
	addr := agents[0].addr
	port := portOf(addr)
	t.Run("redis-cli", func(t *testing.T) {
		requireCommand(t, "redis-cli", "--version")
		run(t, "sh", "-c", "seq 500 | sed 's/.*/SET cli:& &/' | redis-cli --pipe -p "+port)
		if got := run(t, "redis-cli", "-3", "-p", portOf(agents[1].addr), "--scan", "--pattern", "cli:?99"); got != "cli:199\ncli:299\ncli:399\ncli:499\n" {
			t.Errorf("--scan printed %q", got)
		}
	})
	t.Run("redis-benchmark", func(t *testing.T) {
		requireCommand(t, "redis-benchmark", "--version")
		output := run(t, "redis-benchmark", "-p", port, "-q", "-n", "200", "-t", "ping,set,get,incr,mset")
		if strings.Count(output, "requests per second") != 6 || strings.Contains(output, "WARN") {
			t.Error(output)
		}
	})
	t.Run("redis-py", func(t *testing.T) {
		requireCommand(t, "/usr/bin/python3", "-c", "import redis")
		run(t, "/usr/bin/python3", "testdata/redis_py.py", portOf(agents[1].addr))
	})
	t.Run("node", func(t *testing.T) {
		requireCommand(t, "npm", "--prefix", "testdata/node", "ls")
		run(t, "node", "testdata/node/redis.js", portOf(agents[2].addr))
	})
	for _, protocol := range []int{2, 3} {
		t.Run(fmt.Sprint("go-redis RESP", protocol), func(t *testing.T) {
			ctx, client := t.Context(), dialRedis(t, addr, protocol)
			check(t, errors.Join(client.Command(ctx).Err(), client.ClientInfo(ctx).Err(), client.InfoMap(ctx).Err(),
				client.ConfigGet(ctx, "*").Err(), client.ClientList(ctx).Err(), client.Time(ctx).Err()))
			err := client.Watch(ctx, func(tx *goredis.Tx) error {
				check(t, client.Incr(ctx, "go").Err())
				_, err := tx.TxPipelined(ctx, func(p goredis.Pipeliner) error { return p.Incr(ctx, "go").Err() })
				return err
			}, "go")
			if !errors.Is(err, goredis.TxFailedErr) {
				t.Errorf("a transaction with a changed key returned %v", err)
			}
			check(t, client.PExpire(ctx, "go", time.Millisecond).Err())
			poll.Until(t, "the key to expire", func() (any, bool) {
				err := client.Get(ctx, "go").Err()
				return err, errors.Is(err, goredis.Nil)
			})
		})
	}
}

func TestRedsync(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	var workers sync.WaitGroup
	defer workers.Wait()
	for _, a := range startRedisRegions(t, startRegions(t)) {
		client := a.Client
		mutex := redsync.New(redsyncpool.NewPool(client)).NewMutex("lock",
			redsync.WithExpiry(time.Hour), redsync.WithTries(10000), redsync.WithRetryDelay(roundTrip))
		workers.Go(func() {
			for range 3 {
				err := mutex.Lock()
				holders := client.Incr(ctx, "holders").Val()
				extended, _ := mutex.Extend()
				client.Decr(ctx, "holders")
				if unlocked, _ := mutex.Unlock(); err != nil || holders != 1 || !extended || !unlocked {
					t.Errorf("error %v, %d holders, extended %t, unlocked %t", err, holders, extended, unlocked)
					return
				}
			}
		})
	}
}
