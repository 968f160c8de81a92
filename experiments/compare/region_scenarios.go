package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/epaxos/epaxos/experiments/wan"
)

// regionScenario is a measurement on a new cluster with three members in different regions.
type regionScenario struct {
	name        string
	measure     measureFunc
	epaxosFlags []string
}

type measureFunc = func(r *regionRun, ctx context.Context) ([]sample, error)

var regionScenarios = []regionScenario{
	{name: "300 puts per second", measure: (*regionRun).latency},
	{name: "95 % linearizable reads, 300 per second", measure: (*regionRun).mostlyReads},
	{name: "put, 1,500 clients", measure: throughput(smallBytes, 1500, 3, 0)},
	{name: "put, one client with 1,000 callers", measure: throughput(smallBytes, 1000, 1, 0)},
	{name: "put 4 KiB, 384 clients, 1 % loss", measure: throughput(4096, 384, 3, 0.01)},
	{name: "a burst of 3 s on links of 5 Mbit/s", measure: (*regionRun).burst},
	{name: "a new member receives 200 MB", measure: (*regionRun).join},
	{name: "catching up 41 MB under load, 0.1 % loss", measure: (*regionRun).catchUp},
	{
		name: "one voter down, 500 MB of overwrites", measure: (*regionRun).overwrite,
		epaxosFlags: []string{"--limits-memory", "256MiB"},
	},
}

// regionRun is the cluster of one measurement.
type regionRun struct {
	*cluster
	router   *wan.Router
	emulator *wan.Emulator
	stores   []store // one client next to each member
}

// fill runs a number of puts from the first two regions.
func (r *regionRun) fill(ctx context.Context, count int, put operation) error {
	stats, err := load{operation: put, clientCount: 256, count: count}.run(ctx, r.stores[:2])
	if stats.Answered < count*9/10 {
		return fmt.Errorf("only %d of %d puts have succeeded: %w", stats.Answered, count, err)
	}
	return nil
}

// steady runs 300 operations per second, and returns their latency.
func (r *regionRun) steady(ctx context.Context, op operation) ([]sample, error) {
	stats, err := load{operation: op, rate: 300, warmup: 4 * time.Second, duration: 6 * time.Second}.run(ctx, r.stores)
	latency := stats.Summary()
	return []sample{{"p50 ms", latency.P50}, {"p99 ms", latency.P99}}, err
}

func (r *regionRun) latency(ctx context.Context) ([]sample, error) {
	return r.steady(ctx, put(newKeys(), smallBytes))
}

// mostlyReads gets and puts random keys, and measures both kinds together. All our members are local readers.
func (r *regionRun) mostlyReads(ctx context.Context) ([]sample, error) {
	const prefix, keyCount, opsPerPut = "config/", 1000, 20
	if r.setLocalReaders != nil {
		if err := r.setLocalReaders(prefix); err != nil {
			return nil, err
		}
	}
	return r.steady(ctx, func(ctx context.Context, s store, n int) error {
		if n < keyCount { // the warm-up creates the keys
			return s.Put(ctx, fmt.Sprint(prefix, n), randomValue(smallBytes))
		}
		key := fmt.Sprint(prefix, rand.IntN(keyCount))
		if n%opsPerPut == 0 {
			return s.Put(ctx, key, randomValue(smallBytes))
		}
		return s.Read(ctx, key)
	})
}

// throughput measures puts of new keys. Failed ones do not count.
func throughput(valueBytes, clientCount, regionCount int, loss float64) measureFunc {
	const warmup, duration = 8 * time.Second, 6 * time.Second // congestion control needs time to settle
	return func(r *regionRun, ctx context.Context) ([]sample, error) {
		if err := r.router.SetLinks(wan.Link{Loss: loss}); err != nil {
			return nil, err
		}
		l := load{operation: put(newKeys(), valueBytes), clientCount: clientCount, warmup: warmup, duration: duration}
		stats, _ := l.run(ctx, r.stores[:regionCount])
		return []sample{{"per second", float64(stats.Answered) / duration.Seconds()}}, nil
	}
}

// burst writes faster than the links allow. The outage is the time from the end of the burst until a small put takes
// less than a second in each region. The bytes needed are two copies of each stored value: one for each other member.
func (r *regionRun) burst(ctx context.Context) ([]sample, error) {
	const valueBytes, duration = 4096, 3 * time.Second
	if err := r.router.SetLinks(wan.Link{BitsPerSecond: 5_000_000}); err != nil {
		return nil, err
	}
	before := r.router.BytesSent()
	var running sync.WaitGroup
	running.Go(func() {
		_, _ = load{operation: put(newKeys(), valueBytes), rate: 600, duration: duration}.run(ctx, r.stores) // some may fail
	})
	time.Sleep(duration)
	outage := timeUntil(ctx, func(ctx context.Context) bool {
		errs := make([]error, len(r.stores))
		var probes sync.WaitGroup
		for i, s := range r.stores {
			probes.Go(func() { errs[i] = s.Put(ctx, fmt.Sprint("small", i), nil) })
		}
		probes.Wait()
		return errors.Join(errs...) == nil
	})
	running.Wait()
	r.awaitCaughtUp(ctx, 1)
	r.awaitCaughtUp(ctx, 2)
	sent := r.router.BytesSent() - before
	stored, err := r.stores[0].Scan(ctx, "p", "q")
	needed := 2 * stored * valueBytes
	return []sample{{"outage in s", outage}, {"bytes sent per byte needed", float64(sent) / float64(needed)}}, err
}

func (r *regionRun) join(ctx context.Context) ([]sample, error) {
	if err := r.fill(ctx, 10_000, put(newKeys(), 20_000)); err != nil {
		return nil, err
	}
	r.awaitCaughtUp(ctx, 2)
	time.Sleep(5 * time.Second) // etcd refuses new members until its connections are that old
	if err := r.addLearner(ctx); err != nil {
		return nil, err
	}
	return []sample{{"s", r.awaitCaughtUp(ctx, 3)}}, nil
}

func (r *regionRun) catchUp(ctx context.Context) ([]sample, error) {
	r.members[2].kill()
	err := r.fill(ctx, 10_000, put(newKeys(), 4096))
	if err = errors.Join(err, r.router.SetLinks(wan.Link{Loss: 0.001})); err != nil {
		return nil, err
	}
	defer load{operation: put(newKeys(), 4096), rate: 50}.start(ctx, r.stores[:2])()
	time.Sleep(3 * time.Second)
	if err := r.start(2); err != nil {
		return nil, err
	}
	return []sample{{"s", r.awaitCaughtUp(ctx, 2)}}, nil
}

func (r *regionRun) overwrite(ctx context.Context) ([]sample, error) {
	r.members[2].kill()
	err := r.fill(ctx, 25_000, put(func(n int) string { return seedKey(n % 1000) }, 20_000))
	peak := max(r.members[0].memoryBytes("VmHWM"), r.members[1].memoryBytes("VmHWM"))
	return []sample{{"peak memory in MiB", peak / (1 << 20)}}, err
}

// awaitCaughtUp returns the seconds until a member applies a put of the first member within a second.
func (r *regionRun) awaitCaughtUp(ctx context.Context, member int) (seconds float64) {
	return timeUntil(ctx, func(ctx context.Context) bool {
		key := fmt.Sprint("marker", rand.Uint64())
		if r.stores[0].Put(ctx, key, nil) != nil {
			return false
		}
		s, err := r.connect(ctx, member)
		if err != nil {
			return false
		}
		defer s.Close()
		for ctx.Err() == nil && !s.Has(ctx, key) {
			time.Sleep(50 * time.Millisecond)
		}
		return ctx.Err() == nil
	})
}

// timeUntil makes one attempt per second, and returns the seconds until one has succeeded, or infinity.
func timeUntil(ctx context.Context, attempt func(context.Context) bool) (seconds float64) {
	for start := time.Now(); time.Since(start) < waitLimit && ctx.Err() == nil; {
		limited, cancel := context.WithTimeout(ctx, time.Second)
		succeeded := attempt(limited)
		if !succeeded {
			<-limited.Done()
		}
		cancel()
		if succeeded {
			return time.Since(start).Seconds()
		}
	}
	return math.Inf(1)
}
