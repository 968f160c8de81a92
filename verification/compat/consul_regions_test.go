package compat

import (
	"fmt"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/consul/api"

	"github.com/epaxos/epaxos/agent/consul"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/experiments/loopback"
	"github.com/epaxos/epaxos/internal/bootstrap"
)

// consulRegions are three regions, each with a replica and an agent.
type consulRegions struct {
	*loopback.Cluster
	agents []*consulAgent
}

type consulAgent struct {
	*api.Client
	handler *consul.Handler
	addr    string
	*regionalUsers
}

// startConsulRegions starts agents for a user who may only write the given prefixes, and have sessions.
func startConsulRegions(t *testing.T, prefixes ...string) consulRegions {
	r := consulRegions{Cluster: startRegions(t)}
	file, _, err := bootstrap.NewUser(filepath.Dir(r.Layout.ProfilePath), "app")
	check(t, err)
	user := clients.User{Name: "app", Write: append(prefixes, ".consul/app/")}
	check(t, goClient(t, r.Cluster).Admin().SetUser(t.Context(), user))
	for region := range r.Replicas {
		r.agents = append(r.agents, r.startAgent(t, region, file))
	}
	return r
}

func (r consulRegions) startAgent(t *testing.T, region int, profileFile string) *consulAgent {
	a := &consulAgent{regionalUsers: connectInRegion(t, r.Cluster, region, profileFile)}
	a.handler = consul.NewHandler(a.Users)
	web := httptest.NewServer(a.handler)
	t.Cleanup(func() {
		a.handler.Close()
		web.Close()
	})
	a.addr = web.Listener.Addr().String()
	a.Client = consulClient(t, a.addr)
	return a
}

// inEachRegion runs f concurrently, with the client of a different region each time.
func (r consulRegions) inEachRegion(t *testing.T, f func(*testing.T, *api.Client)) {
	var wg sync.WaitGroup
	for i, a := range r.agents {
		wg.Go(func() { t.Run(r.Region(i), func(t *testing.T) { f(t, a.Client) }) })
	}
	wg.Wait()
}

// TestConsulRoundTrips checks the table of endpoints in docs/agent.md. It logs the times, which depend on the machine.
func TestConsulRoundTrips(t *testing.T) {
	t.Parallel()
	regions := startConsulRegions(t, "app/")
	batch := goClient(t, regions.Cluster).Batch(t.Context())
	for i := range 3000 {
		batch.Add(clients.OpPut(fmt.Sprintf("app/tree/%03d/%0500d", i%300, i), nil))
	}
	_, err := batch.Do()
	check(t, err)
	a := regions.agents[0]
	kv, sessions := a.KV(), a.Session()
	var pair api.KVPair
	createSession := func(delay time.Duration) (err error) {
		pair.Session, _, err = sessions.CreateNoChecks(&api.SessionEntry{TTL: "10m", LockDelay: delay}, nil)
		return err
	}
	steps := []struct {
		name       string
		roundTrips int
		do         func() error
	}{
		{"put", 1, func() error { _, err := kv.Put(&pair, nil); return err }},
		{"get", 1, func() error { _, _, err := kv.Get(pair.Key, nil); return err }},
		{"list 300 folders", 1, func() error { _, _, err := kv.Keys("app/tree/", "/", nil); return err }},
		{"transaction with trees", 3, func() error {
			_, _, _, err := kv.Txn(api.KVTxnOps{
				{Verb: api.KVSet, Key: pair.Key}, {Verb: api.KVGetTree, Key: "app/a"}, {Verb: api.KVDeleteTree, Key: "app/b"},
			}, nil)
			return err
		}},
		{"delete", 1, func() error { _, err := kv.Delete(pair.Key, nil); return err }},
		{"delete a tree", 2, func() error { _, err := kv.DeleteTree("app/b", nil); return err }},
		{"create a session with a lock delay", 3, func() error { return createSession(time.Second) }},
		{"create a session", 2, func() error { return createSession(time.Millisecond) }},
		{"renew", 2, func() error { _, _, err := sessions.Renew(pair.Session, nil); return err }},
		{"list the sessions", 1, func() error { _, _, err := sessions.List(nil); return err }},
		{"acquire", 2, func() error { _, _, err := kv.Acquire(&pair, nil); return err }},
		{"get a lock", 2, func() error { _, _, err := kv.Get(pair.Key, nil); return err }},
		{"release", 2, func() error { _, _, err := kv.Release(&pair, nil); return err }},
	}
	// The first write of a client opens its session, and a keep-alive can lengthen a chain. So the best attempt counts.
	counts, times := make([][]int, len(steps)), make([][]time.Duration, len(steps))
	for attempt := range 3 {
		pair = api.KVPair{Key: fmt.Sprint("app/key", attempt)}
		for i, step := range steps {
			before, began := a.chainLength(), time.Now()
			check(t, step.do())
			counts[i], times[i] = append(counts[i], a.chainLength()-before), append(times[i], time.Since(began))
		}
	}
	for i, step := range steps {
		t.Logf("%s: %d round trips, in the time of %.1f", step.name, slices.Min(counts[i]),
			float64(slices.Min(times[i]))/float64(roundTrip))
		if slices.Min(counts[i]) > step.roundTrips {
			t.Errorf("%s: took %v round trips, want %d", step.name, counts[i], step.roundTrips)
		}
	}
}
