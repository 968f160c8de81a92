package process

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/gomodule/redigo/redis"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/poll"
)

var keysFlag = flag.Int("keys", 100_000, "the keys in the store of BenchmarkInterfaces")

// An access is one way to reach the store. count is how many operations a measurement has.
type access struct {
	name  string
	count int
	put   func(key string, value []byte) error
	get   func(key string) error
}

// BenchmarkInterfaces reports the figures under "Each interface" in docs/performance.md.
func BenchmarkInterfaces(b *testing.B) {
	c := servertest.NewCluster(b, 3)
	c.StartAll()
	client := c.Dial(b.Context())
	fill(b, client, *keysFlag)
	file := filepath.Join(b.TempDir(), "backup")
	b.Run("backup", func(b *testing.B) {
		require.NoError(b, runAs(c.Profile, nil, "snapshot", "save", file))
	})

	agent := connectAgent(b, c.Profile)
	for _, a := range slices.Concat(accessesInGo(b, c, client), accessesOfAgent(agent), []access{commandLine(c.Profile)}) {
		for _, size := range []int{64, 100 << 10} {
			value := randomText(size)
			keys := make([]string, a.count)
			for i := range keys {
				keys[i] = filledKey(mathrand.IntN(*keysFlag))
			}
			timeEach(b, fmt.Sprintf("%s/put %d B", a.name, size), keys, func(key string) error { return a.put(key, value) })
			timeEach(b, fmt.Sprintf("%s/get %d B", a.name, size), keys, a.get)
		}
	}

	for i := range c.Servers {
		c.Stop(i)
	}
	restored := servertest.NewCluster(b, 1)
	restored.Wipe(0)
	empty := restored.StartEmpty(0)
	b.Run("restore", func(b *testing.B) {
		require.NoError(b, runAs(restored.Profile, nil, "form", "--restore", file))
	})
	empty.Await()
}

func filledKey(n int) string { return fmt.Sprintf("redis/0/%08d", n) }

func randomText(size int) (text []byte) {
	for len(text) < size {
		text = append(text, rand.Text()...)
	}
	return text[:size]
}

func fill(b *testing.B, client *clients.Client, keyCount int) {
	for first := 0; first < keyCount; first += 2000 {
		batch := client.Batch(b.Context())
		for n := first; n < min(first+2000, keyCount); n++ {
			batch.Add(clients.OpPut(filledKey(n), randomText(64)))
		}
		_, err := batch.Do()
		require.NoError(b, err)
	}
}

// timeEach reports the median time of an operation on each key.
func timeEach(b *testing.B, name string, keys []string, operation func(key string) error) {
	b.Run(name, func(b *testing.B) {
		var times []time.Duration
		for _, key := range keys {
			began := time.Now()
			require.NoError(b, operation(key))
			times = append(times, time.Since(began))
		}
		slices.Sort(times)
		b.ReportMetric(0, "ns/op")
		b.ReportMetric(times[len(times)/2].Seconds()*1000, "p50-ms")
	})
}

func accessesInGo(b *testing.B, c *servertest.Cluster, client *clients.Client) []access {
	execute := func(op wire.Op) error {
		_, err := c.Servers[0].Execute(b.Context(), wire.AppendOp(nil, &op))
		return err
	}
	return []access{{
		name: "embedded replica", count: 200,
		put: func(key string, value []byte) error {
			return execute(wire.Op{Kind: wire.OpPut, Key: []byte(key), Value: value})
		},
		get: func(key string) error { return execute(wire.Op{Kind: wire.OpGet, Key: []byte(key)}) },
	}, {
		name: "Go client", count: 200,
		put: func(key string, value []byte) error { return errOf(client.Put(b.Context(), key, value)) },
		get: func(key string) error { return errOf(client.Get(b.Context(), key)) },
	}}
}

// agentClient talks to an agent in its three protocols.
type agentClient struct {
	httpAddr string
	redis    redis.Conn
}

// connectAgent starts an agent that runs until the end of the test, and connects to it.
func connectAgent(t testing.TB, profile string) agentClient {
	redisAddr, a := servertest.FreeAddr(t), agentClient{httpAddr: servertest.FreeAddr(t)}
	agent := exec.CommandContext(t.Context(), binary, "agent", "--profile", profile, "--redis", redisAddr, "--http", a.httpAddr)
	require.NoError(t, agent.Start())
	t.Cleanup(func() { agent.Wait() })
	poll.Until(t, "the agent", func() (any, bool) {
		err := a.post("get", fields{"key": "k"})
		return err, err == nil
	})
	a.redis = orExit(redis.Dial("tcp", redisAddr))
	t.Cleanup(func() { a.redis.Close() })
	return a
}

func (a agentClient) send(method, path string, body []byte) error {
	return errOf(a.fetch(method, path, body))
}

// fetch returns the body of a response with the status 200.
func (a agentClient) fetch(method, path string, body []byte) ([]byte, error) {
	request := orExit(http.NewRequest(method, "http://"+a.httpAddr+path, bytes.NewReader(body)))
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s %s (%v)", path, response.Status, text, err)
	}
	return text, nil
}

// fields is the body of a request to our HTTP API.
type fields = map[string]any

func (a agentClient) post(operation string, body fields) error {
	return a.send("POST", "/epaxos/v1/"+operation, orExit(json.Marshal(body)))
}

// inRedis returns the name that a key has for Redis clients.
func inRedis(key string) string { return strings.TrimPrefix(key, "redis/0/") }

func accessesOfAgent(a agentClient) []access {
	return []access{{
		name: "agent, HTTP", count: 200,
		put: func(key string, value []byte) error { return a.post("put", fields{"key": key, "value": string(value)}) },
		get: func(key string) error { return a.post("get", fields{"key": key}) },
	}, {
		name: "agent, Redis", count: 200,
		put: func(key string, value []byte) error { return errOf(a.redis.Do("SET", inRedis(key), value)) },
		get: func(key string) error { return errOf(a.redis.Do("GET", inRedis(key))) },
	}, {
		name: "agent, Consul", count: 200,
		put: func(key string, value []byte) error { return a.send("PUT", "/v1/kv/"+key, value) },
		get: func(key string) error { return a.send("GET", "/v1/kv/"+key, nil) },
	}}
}

func commandLine(profile string) access {
	return access{
		name: "command line", count: 30,
		put: func(key string, value []byte) error { return runAs(profile, value, "put", key) },
		get: func(key string) error { return runAs(profile, nil, "get", key) },
	}
}

func runAs(profile string, input []byte, arguments ...string) error {
	command := exec.Command(binary, append(arguments, "--profile", profile)...)
	command.Stdin = bytes.NewReader(input)
	if output, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("%v: %w: %s", arguments, err, output)
	}
	return nil
}
