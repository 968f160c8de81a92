package compat

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"
	_ "github.com/kvtools/consul" // TestConsulKVTools runs its tests

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/experiments/loopback"
	"github.com/epaxos/epaxos/verification/poll"
)

func consulClient(t *testing.T, addr string) *api.Client {
	client, err := api.NewClient(&api.Config{Address: addr})
	check(t, err)
	return client
}

func goClient(t *testing.T, cluster *loopback.Cluster) *clients.Client {
	client, err := profile.Dial(t.Context(), cluster.Layout.ProfilePath)
	check(t, err)
	t.Cleanup(func() { client.Close() })
	return client
}

// Only the lock protects the counter, which is read and written in separate requests.
func TestConsulLock(t *testing.T) {
	t.Parallel()
	regions := startConsulRegions(t, "lock", "count")
	regions.inEachRegion(t, func(t *testing.T, client *api.Client) {
		for range 2 {
			lock, err := client.LockKey("lock")
			check(t, err)
			_, err = lock.Lock(t.Context().Done())
			check(t, err)
			pair, _, err := client.KV().Get("count", nil)
			check(t, err)
			if pair == nil {
				pair = &api.KVPair{Key: "count"}
			}
			pair.Value = append(pair.Value, 'x')
			_, err = client.KV().Put(pair, nil)
			check(t, err)
			check(t, lock.Unlock())
		}
	})
	if result, err := goClient(t, regions.Cluster).Get(t.Context(), "count"); len(result.Value) != 6 {
		t.Errorf("counted %d, %v; want 6", len(result.Value), err)
	}
}

func TestConsulSemaphore(t *testing.T) {
	t.Parallel()
	var holders atomic.Int32
	startConsulRegions(t, "slots").inEachRegion(t, func(t *testing.T, client *api.Client) {
		for range 2 {
			semaphore, err := client.SemaphorePrefix("slots", 2)
			check(t, err)
			_, err = semaphore.Acquire(t.Context().Done())
			check(t, err)
			if n := holders.Add(1); n > 2 {
				t.Errorf("%d holders, want at most 2", n)
			}
			time.Sleep(5 * roundTrip) // simulates work
			holders.Add(-1)
			check(t, semaphore.Release())
		}
	})
}

// A killed agent must lose no acknowledged write, and its program must lose its lock to another one.
func TestConsulAgentIsKilled(t *testing.T) {
	cluster := startCluster(t)
	agent := startAgent(t, cluster, "--http")
	first, second := consulClient(t, agent.addr), consulClient(t, startAgent(t, cluster, "--http").addr)
	lock := func(client *api.Client) <-chan struct{} {
		l, err := client.LockOpts(&api.LockOptions{Key: "lock", SessionTTL: "2s", LockDelay: time.Millisecond})
		check(t, err)
		lost, err := l.Lock(t.Context().Done())
		check(t, err)
		return lost
	}
	lost, acknowledged := lock(first), 0
	for ; ; acknowledged++ {
		if acknowledged == 50 {
			go agent.Process.Kill()
		}
		if _, err := first.KV().Put(&api.KVPair{Key: fmt.Sprint("k/", acknowledged)}, nil); err != nil {
			break
		}
	}
	<-lost
	lock(second)
	if keys, _, err := second.KV().Keys("k/", "", nil); len(keys) < max(acknowledged, 50) {
		t.Errorf("%d of %d keys exist, %v", len(keys), acknowledged, err)
	}
}

func TestConsulKVTools(t *testing.T) {
	skipUnlessLong(t)
	listener, err := net.Listen("tcp", "127.0.0.1:8500") // the suite has no setting for it
	check(t, err)
	defer listener.Close()
	go http.Serve(listener, startConsulRegions(t, "").agents[0].handler)
	t.Log(run(t, "go", "test", "-count=1", "github.com/kvtools/consul"))
}

// 10,000 connections wait for a different key each.
func TestConsulManyBlockingQueries(t *testing.T) {
	skipUnlessLong(t)
	const queries = 10_000
	cluster := startCluster(t)
	kv, client := consulClient(t, startAgent(t, cluster, "--http").addr).KV(), goClient(t, cluster)
	putAll := func() {
		batch := client.Batch(t.Context())
		for i := range queries {
			batch.Add(clients.OpPut(strconv.Itoa(i), nil))
		}
		_, err := batch.Do()
		check(t, err)
	}
	putAll()
	errs := make(chan error, queries)
	for i := range queries {
		go func() {
			pair, _, err := kv.Get(strconv.Itoa(i), &api.QueryOptions{WaitIndex: 1})
			if err == nil && pair.ModifyIndex != 2 {
				err = fmt.Errorf("got %+v, want index 2", pair)
			}
			errs <- err
		}()
	}
	poll.Until(t, "the queries to block", func() (any, bool) {
		watches := 0
		for _, replica := range cluster.Alive() {
			watches += replica.Status().Watches
		}
		return watches, watches >= queries
	})
	_, err := kv.Put(&api.KVPair{Key: "other"}, nil)
	check(t, err)
	putAll()
	for range queries {
		check(t, <-errs)
	}
}

// TestConsulLatency alternates between the Go client and the agent, and prints the medians.
func TestConsulLatency(t *testing.T) {
	skipUnlessLong(t)
	cluster := startCluster(t)
	kv, client := consulClient(t, startAgent(t, cluster, "--http").addr).KV(), goClient(t, cluster)
	value := make([]byte, 64)
	requests := []func() error{
		func() error { _, err := client.Put(t.Context(), "a", value); return err },
		func() error { _, err := kv.Put(&api.KVPair{Key: "b", Value: value}, nil); return err },
		func() error { _, err := client.Get(t.Context(), "a"); return err },
		func() error { _, _, err := kv.Get("b", nil); return err },
	}
	times := make([][]time.Duration, len(requests))
	for round := range 8000 {
		i, began := round/100%len(requests), time.Now()
		check(t, requests[i]())
		times[i] = append(times[i], time.Since(began))
	}
	for i, name := range []string{"put, Go client", "put, agent", "get, Go client", "get, agent"} {
		slices.Sort(times[i])
		t.Logf("p50 of %s: %v", name, times[i][len(times[i])/2])
	}
}

// writeDocumentedConfig writes the first block of code after a heading of docs/agent.md to a file, with pairs of old and
// new strings.
func writeDocumentedConfig(t *testing.T, file, heading string, replace ...string) string {
	doc, err := os.ReadFile("../../docs/agent.md")
	check(t, err)
	_, text, _ := strings.Cut(string(doc), "### "+heading)
	_, text, _ = strings.Cut(text, "```")
	_, text, _ = strings.Cut(text, "\n")
	text, _, _ = strings.Cut(text, "```")
	check(t, os.WriteFile(file, []byte(strings.NewReplacer(replace...).Replace(text)), 0o644))
	return file
}

func TestConsulTraefik(t *testing.T) {
	skipUnlessLong(t)
	requireCommand(t, "traefik", "version")
	t.Parallel()
	regions, addr := startConsulRegions(t, "traefik"), freeAddr(t)
	config := writeDocumentedConfig(t, filepath.Join(t.TempDir(), "traefik.yml"), "Traefik",
		"127.0.0.1:8500", regions.agents[0].addr, ":80", addr,
		"providers:", "global: {checkNewVersion: false}\nproviders:")
	startProcess(t, addr, "traefik", "--configFile", config)
	for _, name := range []string{"blue", "green"} {
		backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, name) }))
		defer backend.Close()
		for key, value := range map[string]string{
			"services/shop/loadbalancer/servers/0/url": backend.URL,
			"routers/shop/service":                     "shop",
			"routers/shop/rule":                        "PathPrefix(`/shop`)",
		} {
			_, err := regions.agents[1].KV().Put(&api.KVPair{Key: "traefik/http/" + key, Value: []byte(value)}, nil)
			check(t, err)
		}
		poll.Until(t, "Traefik to route to "+name, func() (any, bool) {
			response, err := http.Get("http://" + addr + "/shop")
			check(t, err)
			defer response.Body.Close()
			body, _ := io.ReadAll(response.Body)
			return string(body), string(body) == name
		})
	}
}
