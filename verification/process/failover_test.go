package process

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/process/cluster"
)

var failoverFlag = flag.Duration("failover", 0, "TestHomeFails measures each phase for this long, also across regions")

// homeFault is a failure of a replica. It lasts at least until ctx ends.
type homeFault func(ctx context.Context, c *cluster.Cluster, home *cluster.Replica) error

// TestHomeFails lets the home of a counter fail while all sites increment it. No client may receive an error, and every
// increment must take effect once. With -failover, it also prints response times.
func TestHomeFails(t *testing.T) {
	longtest.Only(t, "starts three processes for each fault")
	profiles := map[string]*wan.Profile{"near": cluster.UniformProfile(3, 10*time.Millisecond)}
	faults := map[string]homeFault{
		"kill": func(_ context.Context, _ *cluster.Cluster, home *cluster.Replica) error { return home.Kill() },
		"pause": func(ctx context.Context, _ *cluster.Cluster, home *cluster.Replica) error {
			err := home.Pause(context.WithoutCancel(ctx))
			<-ctx.Done()
			return errors.Join(err, home.Resume())
		},
		"isolate": func(ctx context.Context, c *cluster.Cluster, home *cluster.Replica) error {
			c.Network.Detach(int(home.ID) - 1)
			<-ctx.Done()
			return c.Network.Heal()
		},
	}
	if *failoverFlag > 0 {
		far, err := wan.Published("sosp13")
		require.NoError(t, err)
		profiles["far"], faults["pause-repeatedly"] = &far, pauseRepeatedly
	}
	for distance, profile := range profiles {
		for name, fault := range faults {
			t.Run(distance+"/"+name, func(t *testing.T) { failHome(t, profile, fault) })
		}
	}
}

// pauseRepeatedly pauses a replica every other 100 ms.
func pauseRepeatedly(ctx context.Context, _ *cluster.Cluster, r *cluster.Replica) (err error) {
	for ticks := time.Tick(100 * time.Millisecond); ctx.Err() == nil && err == nil; <-ticks {
		err = r.Pause(context.WithoutCancel(ctx))
		<-ticks
		err = errors.Join(err, r.Resume())
	}
	return err
}

func failHome(t *testing.T, profile *wan.Profile, fault homeFault) {
	ctx, cancel := context.WithTimeout(t.Context(), scenarioTimeout)
	defer cancel()
	check := func(err error) {
		t.Helper()
		require.NoError(t, err)
	}
	c, err := cluster.New(ctx, cluster.Options{
		Binary: binary, Dir: t.TempDir(), ReplicaCount: len(profile.Sites), Profile: profile,
	})
	check(err)
	defer func() { check(c.Close()) }()
	check(c.Start(ctx))
	load := &homeLoad{t: t}
	for _, r := range c.Replicas {
		for _, shared := range []bool{true, false} {
			client, err := c.Dial(ctx, r.ID)
			check(err)
			defer client.Close()
			load.writers = append(load.writers, &homeWriter{client: client, site: r.ID, usesSharedKey: shared})
		}
	}
	stop := load.start(ctx)
	defer stop()
	for load.home.Load() == 0 {
		load.runPhase(ctx, "warm-up")
	}
	load.runPhase(ctx, "healthy")
	home := c.Replica(clients.ReplicaID(load.home.Load()))
	failing, repair := context.WithCancel(ctx)
	defer repair()
	repaired := make(chan error, 1)
	go func() { repaired <- fault(failing, c, home) }()
	load.runPhase(ctx, fmt.Sprintf("replica %d fails", home.ID))
	load.runPhase(ctx, "later")
	repair()
	check(<-repaired)
	if !home.Running() {
		check(home.Start(ctx))
	}
	stop()
	for _, r := range c.Replicas {
		result, err := load.writers[0].client.Get(ctx, "counter", clients.AtReplica(r.ID))
		check(err)
		if n, _ := result.Int(); n != load.incrementCount.Load() {
			t.Errorf("violation of once: replica %d has %d after %d increments", r.ID, n, load.incrementCount.Load())
		}
	}
}

// homeLoad has two clients at each site. One increments a shared counter, and the other one writes new keys.
type homeLoad struct {
	t              *testing.T
	writers        []*homeWriter
	incrementCount atomic.Int64
	home           atomic.Uint32 // the counter's home in the last result that had one
	mu             sync.Mutex    // guards the latencies of the writers
}

type homeWriter struct {
	client        *clients.Client
	site          clients.ReplicaID
	usesSharedKey bool
	latencies     []time.Duration // response times in the current phase
}

// start starts the clients. stop waits for their last results.
func (l *homeLoad) start(ctx context.Context) (stop func()) {
	var stopped atomic.Bool
	var running sync.WaitGroup
	for _, w := range l.writers {
		running.Go(func() {
			for i := 0; !stopped.Load(); i++ {
				key := fmt.Sprint(w.site, "/", i)
				if w.usesSharedKey {
					key = "counter"
					l.incrementCount.Add(1)
				}
				began := time.Now()
				result, err := w.client.Increment(ctx, key, 1)
				if err != nil {
					l.t.Errorf("site %d: %v", w.site, err)
					return
				}
				if result.Home != 0 {
					l.home.Store(uint32(result.Home))
				}
				l.mu.Lock()
				w.latencies = append(w.latencies, time.Since(began))
				l.mu.Unlock()
			}
		})
	}
	return func() {
		stopped.Store(true)
		running.Wait()
	}
}

// runPhase waits until each client has received ten results, and logs their response times.
func (l *homeLoad) runPhase(ctx context.Context, name string) {
	for began := time.Now(); time.Since(began) < *failoverFlag || !l.tryFinishPhase(name); {
		if !cluster.Sleep(ctx) || l.t.Failed() {
			l.t.Fatalf("violation of progress: %s", name)
		}
	}
}

func (l *homeLoad) tryFinishPhase(name string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if slices.ContainsFunc(l.writers, func(w *homeWriter) bool { return len(w.latencies) < 10 }) {
		return false
	}
	cells := map[bool][]string{}
	for _, w := range l.writers {
		slices.Sort(w.latencies)
		at := func(percent int) int64 { return w.latencies[(len(w.latencies)*percent-1)/100].Milliseconds() }
		cells[w.usesSharedKey] = append(cells[w.usesSharedKey], fmt.Sprintf("%d/%d/%d", at(50), at(99), at(100)))
		w.latencies = nil
	}
	l.t.Logf("%-15s p50/p99/max ms by site: new keys %s; counter %s", name,
		strings.Join(cells[false], " "), strings.Join(cells[true], " "))
	return true
}
