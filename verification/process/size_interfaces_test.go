package process

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
)

// This file lists the short operations that TestSize times through each interface.

// A timedOperation is one operation through one interface. It gets a random key, and a prefix of that key which about
// fifty keys have: the nearest number that hex digits allow.
type timedOperation struct {
	operation, through string
	run                func(key, prefix string) error
}

// timedOperations returns each operation that an interface offers. The TTLs are far longer than a drill.
func timedOperations(t *testing.T, c *sizedCluster) []timedOperation {
	const ttl = 1000 * time.Hour
	ctx, client, agent := t.Context(), c.clients[0], connectAgent(t, c.ProfilePath())
	command := func(args ...string) error { return runAs(c.ProfilePath(), nil, args...) }
	text := func() string { return string(sizedValue()) }
	return []timedOperation{
		{"get", "Go", func(key, _ string) error { return errOf(client.Get(ctx, key)) }},
		{"get", "HTTP", func(key, _ string) error { return agent.post("get", fields{"key": key}) }},
		{"get", "Redis", func(key, _ string) error { return errOf(agent.redis.Do("GET", inRedis(key))) }},
		{"get", "Consul", func(key, _ string) error { return agent.send("GET", "/v1/kv/"+key, nil) }},
		{"get", "command", func(key, _ string) error { return command("get", key) }},

		{"put", "Go", func(key, _ string) error { return errOf(client.Put(ctx, key, sizedValue())) }},
		{"put", "HTTP", func(key, _ string) error { return agent.post("put", fields{"key": key, "value": text()}) }},
		{"put", "Redis", func(key, _ string) error { return errOf(agent.redis.Do("SET", inRedis(key), text())) }},
		{"put", "Consul", func(key, _ string) error { return agent.send("PUT", "/v1/kv/"+key, sizedValue()) }},
		{"put", "command", func(key, _ string) error { return command("put", key, text()) }},

		{"set a TTL", "Go", func(key, _ string) error { return errOf(client.Expire(ctx, key, ttl)) }},
		{"set a TTL", "HTTP", func(key, _ string) error {
			return agent.post("expire", fields{"key": key, "ttl_s": ttl.Seconds()})
		}},
		{"set a TTL", "Redis", func(key, _ string) error {
			return errOf(agent.redis.Do("EXPIRE", inRedis(key), int(ttl.Seconds())))
		}},
		{"set a TTL", "command", func(key, _ string) error { return command("expire", key, ttl.String()) }},

		{"range", "Go", func(_, prefix string) error { return errOf(client.Range(ctx, clients.Prefix(prefix))) }},
		{"range", "HTTP", func(_, prefix string) error { return agent.post("range", fields{"prefix": prefix}) }},
		{"range", "Redis", func(_, prefix string) error { return errOf(agent.redis.Do("KEYS", inRedis(prefix)+"*")) }},
		{"range", "Consul", func(_, prefix string) error { return agent.send("GET", "/v1/kv/"+prefix+"?recurse", nil) }},
		{"range", "command", func(_, prefix string) error { return command("range", "--prefix", prefix) }},

		{"count", "Go", func(_, prefix string) error {
			return errOf(client.Range(ctx, clients.Prefix(prefix), clients.CountOnly()))
		}},
		{"count", "HTTP", func(_, prefix string) error {
			return agent.post("range", fields{"prefix": prefix, "count_only": true})
		}},
		{"count", "command", func(_, prefix string) error { return command("range", "--prefix", prefix, "--count-only") }},

		{"history", "Go", func(key, _ string) error { return readHistory(ctx, client, key) }},
		{"history", "HTTP", func(key, _ string) error { return agent.readHistory(key) }},
		{"history", "command", func(key, _ string) error {
			if err := errOf(client.Put(ctx, key, sizedValue())); err != nil { // the command fails without a change
				return err
			}
			return command("history", key)
		}},
	}
}

func readHistory(ctx context.Context, client *clients.Client, key string) error {
	for _, err := range client.History(ctx, clients.Span{From: key, End: key + "\x00"}, time.Time{}) {
		if err != nil {
			return err
		}
	}
	return nil
}

// readHistory reads all pages, as the other interfaces do.
func (a agentClient) readHistory(key string) error {
	for request := (fields{"key": key}); ; {
		text, err := a.fetch("POST", "/epaxos/v1/history", orExit(json.Marshal(request)))
		if err != nil {
			return err
		}
		var page struct {
			More  bool
			Token string
		}
		if err := json.Unmarshal(text, &page); err != nil || !page.More {
			return err
		}
		request["token"] = page.Token
	}
}

// medianTime repeats an operation for about a second, but at least three times.
func (o timedOperation) medianTime(t *testing.T, c *sizedCluster) time.Duration {
	const keysPerPrefix = 50
	digits := max(0, int(math.Round(math.Log2(float64(c.keyCount)/keysPerPrefix)/4)))
	var times []time.Duration
	for start := time.Now(); len(times) < 3 || len(times) < 200 && time.Since(start) < time.Second; {
		key := c.randomKey()
		began := time.Now()
		require.NoError(t, o.run(key, key[:len(sizePrefix)+digits]), fmt.Sprint(o.operation, " through ", o.through))
		times = append(times, time.Since(began))
	}
	return medianOf(times)
}
