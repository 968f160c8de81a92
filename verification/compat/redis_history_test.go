package compat

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	goredis "github.com/redis/go-redis/v9"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/experiments/loopback"
	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/verification/poll"
)

const historyAgents, historyConnections = 3, 6

type counters [2]int64

// historyState is the state of the model. Positions make it check the order of each connection.
type historyState struct {
	counters  counters
	positions [historyConnections]int
}

// historyCommand is a command on the keys "0" and "1", and its model.
type historyCommand struct {
	args                 []any
	apply                func(*counters) (reply any)
	writes               bool
	marker               string // for a write: a key that is set in the same transaction
	connection, position int
}

func randomHistoryCommand(random *rand.Rand) historyCommand {
	a, n := random.IntN(2), random.Int64N(1_000_000)
	b := 1 - a
	all := []historyCommand{
		{args: []any{"get", a}, apply: func(c *counters) any { return c[a] }},
		{args: []any{"mget", a, b}, apply: func(c *counters) any { return []int64{c[a], c[b]} }},
		{
			args:  []any{"eval", "return {redis.call('get', KEYS[1]), redis.call('get', ARGV[1])}", 1, a, b},
			apply: func(c *counters) any { return []int64{c[a], c[b]} },
		},
		{writes: true, args: []any{"getset", a, n}, apply: func(c *counters) any { old := c[a]; c[a] = n; return old }},
		{writes: true, args: []any{"incrby", a, n}, apply: func(c *counters) any { c[a] += n; return c[a] }},
		{
			writes: true, args: []any{"eval", "return redis.call('incrby', KEYS[1], ARGV[1])", 1, a, n},
			apply: func(c *counters) any { c[a] += n; return c[a] },
		},
		{
			writes: true,
			args:   []any{"eval", "return redis.call('incrby', KEYS[1], redis.call('get', ARGV[1]) % 1000)", 1, a, b},
			apply:  func(c *counters) any { c[a] += c[b] % 1000; return c[a] },
		},
		{ // The agent guesses that the undeclared keys do not exist, which is wrong for the first and right for the second.
			writes: true,
			args: []any{"eval", "local n = redis.call('incr', ARGV[1]) redis.call('set', ARGV[2] .. ':' .. n, 1) return n",
				0, a, n},
			apply: func(c *counters) any { c[a]++; return c[a] },
		},
		{
			writes: true,
			args:   []any{"eval", "return {redis.call('incr', KEYS[1]), redis.call('incrby', KEYS[2], ARGV[1])}", 2, a, b, n},
			apply:  func(c *counters) any { c[a]++; c[b] += n; return []int64{c[a], c[b]} },
		},
	}
	return all[random.IntN(len(all))]
}

// historyModel takes a historyCommand and its printed reply, which is nil if the outcome is unknown.
var historyModel = porcupine.Model{
	Init: func() any { return historyState{} },
	Step: func(before, input, output any) (bool, any) {
		state, command := before.(historyState), input.(historyCommand)
		reply := command.apply(&state.counters)
		if output == nil {
			return true, state
		}
		inOrder := state.positions[command.connection] < command.position
		state.positions[command.connection] = command.position
		return inOrder && fmt.Sprint(reply) == output, state
	},
}

// history records random pipelines. Its methods are safe for concurrent use.
type history struct {
	began   time.Time
	replies [historyConnections]atomic.Int64

	mu         sync.Mutex
	operations []porcupine.Operation
	refused    []string // the markers of writes that have failed with NOTAPPLIED
}

// sendPipeline reports whether all commands have succeeded.
func (h *history) sendPipeline(t *testing.T, client *goredis.Client, random *rand.Rand, connection int) (ok bool) {
	pipeline, call := client.Pipeline(), time.Since(h.began).Nanoseconds()
	commands, replies := make([]historyCommand, 1+random.IntN(3)), []*goredis.Cmd(nil)
	for i := range commands {
		commands[i] = randomHistoryCommand(random)
		if !commands[i].writes {
			replies = append(replies, pipeline.Do(t.Context(), commands[i].args...))
			continue
		}
		commands[i].marker = fmt.Sprint("marker:", random.Uint64())
		for _, args := range [][]any{{"multi"}, commands[i].args, {"set", commands[i].marker, 1}} {
			pipeline.Do(t.Context(), args...)
		}
		replies = append(replies, pipeline.Do(t.Context(), "exec"))
	}
	_, err := pipeline.Exec(t.Context())
	returned := time.Since(h.began).Nanoseconds()
	h.mu.Lock()
	defer h.mu.Unlock()
	for i, command := range commands {
		command.connection, command.position = connection, len(h.operations)+1
		operation := porcupine.Operation{ClientId: connection, Input: command, Call: call, Return: math.MaxInt64}
		switch value, err := replies[i].Result(); {
		case err == nil && value != nil:
			if command.writes {
				value = value.([]any)[0]
			}
			operation.Output, operation.Return = fmt.Sprint(value), returned
			h.replies[connection].Add(1)
		case !command.writes:
			continue
		case goredis.HasErrorPrefix(err, "NOTAPPLIED"):
			h.refused = append(h.refused, command.marker)
			continue
		}
		h.operations = append(h.operations, operation)
	}
	return err == nil
}

// check checks the complete history. It first removes the writes with an unknown outcome that have not taken effect,
// because the search would try them at every position.
func (h *history) check(t *testing.T, client *goredis.Client) {
	applied := func(marker string) bool {
		n, err := client.Exists(t.Context(), marker).Result()
		check(t, err)
		return n > 0
	}
	if slices.ContainsFunc(h.refused, applied) {
		t.Error("a write has taken effect after NOTAPPLIED")
	}
	operations := slices.DeleteFunc(h.operations, func(o porcupine.Operation) bool {
		return o.Output == nil && !applied(o.Input.(historyCommand).marker)
	})
	if result := porcupine.CheckOperationsTimeout(historyModel, operations, time.Minute); result != porcupine.Ok {
		t.Errorf("the history is not known to be linearizable: %s", result)
	}
	t.Logf("%d commands are linearizable, and %d writes were refused", len(operations), len(h.refused))
}

// awaitProgress waits until each connection has received count more replies.
func (h *history) awaitProgress(t *testing.T, count int) {
	var before [historyConnections]int64
	for i := range before {
		before[i] = h.replies[i].Load()
	}
	for i := range before {
		poll.Until(t, fmt.Sprint("connection ", i, " to make progress"), func() (any, bool) {
			n := h.replies[i].Load() - before[i]
			return n, n >= int64(count)
		})
	}
}

// TestRedisHistory checks that pipelines and scripts through three agents are linearizable, and that no connection
// starves, while each agent and one replica are killed.
func TestRedisHistory(t *testing.T) {
	t.Run("near", func(t *testing.T) {
		world := wan.Uniform(3, 4)
		checkHistory(t, startClusterWith(t, loopback.Options{ReplicaCount: 3, Profile: &world}), *runs/30)
	})
	t.Run("regions", func(t *testing.T) {
		skipUnlessLong(t)
		checkHistory(t, startRegions(t), max(*runs/1000, 1))
	})
}

// checkHistory kills the next process whenever each connection has received replyCount more replies.
func checkHistory(t *testing.T, cluster *loopback.Cluster, replyCount int) {
	h := &history{began: time.Now()}
	var workers sync.WaitGroup
	var agents [historyAgents]process
	start := func(i int, generation uint64) {
		agents[i] = startAgent(t, cluster, "--redis", "--timeout", "5s")
		check(t, dialRedis(t, agents[i].addr, 3).MSetNX(t.Context(), "0", 0, "1", 0).Err())
		for connection := i; connection < historyConnections; connection += historyAgents {
			client := dialRedis(t, agents[i].addr, 3)
			random := rand.New(rand.NewPCG(*seed, generation*historyConnections+uint64(connection)))
			workers.Go(func() {
				for h.sendPipeline(t, client, random, connection) || client.Ping(t.Context()).Err() == nil {
				}
			})
		}
	}
	for i := range agents {
		start(i, 0)
	}
	for i := range agents {
		h.awaitProgress(t, replyCount)
		if i == 1 {
			check(t, cluster.Kill(epaxos.ReplicaID(1+*seed%3)))
		}
		agents[i].kill()
		start(i, 1)
	}
	h.awaitProgress(t, replyCount)
	for _, agent := range agents {
		agent.kill()
	}
	workers.Wait()
	h.check(t, dialRedis(t, startAgent(t, cluster, "--redis").addr, 3))
}
