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
	{name: "hand over a lock, 6 callers", measure: locks(6, 1)},
	{name: "locks with different names, 240 callers", measure: locks(240, 240)},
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

// fill runs a number of puts from the first two regions. It repeats those that fail, so that both sides get the same
// data.
func (r *regionRun) fill(ctx context.Context, count int, key func(n int) string, valueBytes int) error {
	put := func(ctx context.Context, s store, n int) error {
		if n >= count { // other clients may have begun by the time that the load stops
			return nil
		}
		return putUntilDone(ctx, s, key(n), randomValue(valueBytes), waitLimit)
	}
	_, err := load{operation: put, clientCount: 256, count: count}.run(ctx, r.stores[:2])
	return err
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
	const (
		prefix    = "config/"
		keyCount  = 1000
		opsPerPut = 20
	)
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

// locks measures callers that take a lock and release it at once. Each has its own session, and they are spread over
// the regions and the names.
func locks(callerCount, nameCount int) measureFunc {
	const warmup, duration = 4 * time.Second, 6 * time.Second
	return func(r *regionRun, ctx context.Context) ([]sample, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		callers, errs := make([]store, callerCount), make([]error, callerCount)
		var opening sync.WaitGroup
		for i := range callers {
			opening.Go(func() {
				caller := &lockCaller{store: r.stores[i%len(r.stores)]}
				caller.takeAndRelease, errs[i] = caller.NewLock(ctx, fmt.Sprint("lock", i%nameCount))
				callers[i] = caller
			})
		}
		opening.Wait()
		if err := errors.Join(errs...); err != nil {
			return nil, err
		}
		use := func(ctx context.Context, s store, _ int) error { return s.(*lockCaller).takeAndRelease(ctx) }
		stats, err := load{operation: use, clientCount: callerCount, warmup: warmup, duration: duration}.run(ctx, callers)
		return []sample{{"per second", float64(stats.Answered) / duration.Seconds()}}, err
	}
}

// lockCaller is a connection, and the lock that one caller uses on it.
type lockCaller struct {
	store
	takeAndRelease func(context.Context) error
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
	stored, err := r.stores[0].Scan(ctx, "p", "q")
	for member := range r.members {
		err = errors.Join(err, r.awaitKeys(ctx, member, "p", stored))
	}
	sent, needed := r.router.BytesSent()-before, 2*stored*valueBytes
	return []sample{{"outage in s", outage}, {"bytes sent per byte needed", float64(sent) / float64(needed)}}, err
}

// join measures the time from the command that adds a member until that member has all keys.
func (r *regionRun) join(ctx context.Context) ([]sample, error) {
	const keyCount = 10_000
	prefix := newPrefix()
	err := r.fill(ctx, keyCount, keysWith(prefix), 20_000)
	for member := range r.members {
		err = errors.Join(err, r.awaitKeys(ctx, member, prefix, keyCount))
	}
	if err != nil {
		return nil, err
	}
	time.Sleep(5 * time.Second) // etcd refuses new members until its connections are that old
	began := time.Now()
	if err := r.addLearner(ctx); err != nil {
		return nil, err
	}
	err = r.awaitKeys(ctx, 3, prefix, keyCount)
	return []sample{{"s", time.Since(began).Seconds()}}, err
}

// catchUp measures the time from the start of a member until it has all keys that it has missed. A new key would prove
// nothing: it interferes with none of them, so we may execute it long before.
func (r *regionRun) catchUp(ctx context.Context) ([]sample, error) {
	const keyCount = 10_000
	r.members[2].kill()
	prefix := newPrefix()
	err := r.fill(ctx, keyCount, keysWith(prefix), 4096)
	if err = errors.Join(err, r.router.SetLinks(wan.Link{Loss: 0.001})); err != nil {
		return nil, err
	}
	defer load{operation: put(newKeys(), 4096), rate: 50}.start(ctx, r.stores[:2])()
	time.Sleep(3 * time.Second)
	began := time.Now()
	if err := r.start(2); err != nil {
		return nil, err
	}
	err = r.awaitKeys(ctx, 2, prefix, keyCount)
	return []sample{{"s", time.Since(began).Seconds()}}, err
}

func (r *regionRun) overwrite(ctx context.Context) ([]sample, error) {
	r.members[2].kill()
	err := r.fill(ctx, 25_000, func(n int) string { return seedKey(n % 1000) }, 20_000)
	peak := max(r.members[0].memoryBytes("VmHWM"), r.members[1].memoryBytes("VmHWM"))
	return []sample{{"peak memory in MiB", peak / (1 << 20)}}, err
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
