package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/epaxos/epaxos/experiments/bench"
	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/experiments/workload"
	"github.com/epaxos/epaxos/internal/wire"
)

// regionScenario is a measurement on a new cluster with three members in different regions.
type regionScenario struct {
	name        string
	units       []string
	measure     measureFunc
	epaxosFlags []string
}

// measureFunc returns one cell of the table for each unit of a scenario.
type measureFunc = func(r *regionRun, ctx context.Context) ([]string, error)

var throughputUnits = []string{"puts per second", "bytes between regions per put"}

var regionScenarios = []regionScenario{
	{name: "64 B, 300 puts per second", units: []string{"p50 ms", "p99 ms"}, measure: (*regionRun).latency},
	{
		name: "95 % linearizable reads, 300 per second", units: []string{"mean ms", "p50 ms", "p99 ms"},
		measure: (*regionRun).mostlyReads,
	},
	{name: "64 B, 1,500 clients", units: throughputUnits, measure: throughput(64, 1500, 0)},
	{name: "4 KiB, 384 clients", units: throughputUnits, measure: throughput(4096, 384, 0)},
	{name: "4 KiB, 0.1 % loss", units: throughputUnits, measure: throughput(4096, 384, 0.001)},
	{name: "4 KiB, 1 % loss", units: throughputUnits, measure: throughput(4096, 384, 0.01)},
	{
		name: "a burst of 3 s on 5 Mbit/s", units: []string{"outage in s", "bytes sent per byte needed"},
		measure: (*regionRun).burst,
	},
	{name: "a new member receives 200 MB", units: []string{"s"}, measure: (*regionRun).join},
	{name: "catching up 41 MB under load, 0.1 % loss", units: []string{"s"}, measure: (*regionRun).catchUp},
	{
		name: "one voter down, 500 MB of overwrites", units: []string{"peak memory in MiB"},
		measure: (*regionRun).overwrite, epaxosFlags: []string{"--limits-memory", fmt.Sprint(256 << 20)},
	},
}

// waitLimit ends each wait of a scenario.
const waitLimit = 90 * time.Second

// regionRun is the cluster of one measurement.
type regionRun struct {
	*cluster
	router   *wan.Router
	emulator *wan.Emulator
	stores   []store // one client next to each member
}

// putLoad describes a load of puts. Its clients or its rate are spread over the first regionCount regions.
type putLoad struct {
	workload.Load
	regionCount      int
	valueBytes       int
	keyCount         int // 0 means that each put has a new key
	putCount         int // ends the load before its duration, unless it is 0
	warmup, duration time.Duration
}

// put runs a load, and returns when all its puts have ended.
func (r *regionRun) put(ctx context.Context, p putLoad) *bench.Stats {
	l := load{scenario: &scenario{}, stores: r.stores[:p.regionCount], timeout: waitLimit}
	config := bench.Config{Load: p.Load, Warmup: p.warmup, Duration: p.duration, OperationContext: ctx}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	noise, prefix := randomBytes(32<<20), rand.Uint32()
	ops := &source{makeOp: func(n int) wire.Op {
		if n+1 == p.putCount {
			stop()
		}
		if p.keyCount > 0 {
			n %= p.keyCount
		}
		value := noise[rand.IntN(len(noise)-p.valueBytes):][:p.valueBytes]
		return wire.Op{Kind: wire.OpPut, Key: fmt.Appendf(nil, "p%08x%07d", prefix, n), Value: value}
	}}
	if p.IsOpen() {
		ops.interval = time.Duration(float64(time.Second) / p.Rate)
	}
	return l.runBench(ctx, config, ops)
}

// fill puts a number of values from the first two regions.
func (r *regionRun) fill(ctx context.Context, p putLoad) error {
	p.ClientCount, p.regionCount, p.duration = 256, 2, fillTimeout
	if stats := r.put(ctx, p); stats.Answered < p.putCount*9/10 {
		return fmt.Errorf("only %d of %d puts have succeeded", stats.Answered, p.putCount)
	}
	return nil
}

func (r *regionRun) latency(ctx context.Context) ([]string, error) {
	latency := r.put(ctx, putLoad{
		Load: workload.Load{Rate: 300}, regionCount: 3, valueBytes: 64, warmup: 5 * time.Second, duration: 8 * time.Second,
	}).Summary()
	return []string{formatNumber(latency.P50), formatNumber(latency.P99)}, nil
}

// mostlyReads gets and puts random keys, and measures both kinds together. All our members are local readers.
func (r *regionRun) mostlyReads(ctx context.Context) ([]string, error) {
	const prefix, keyCount, rate, opsPerPut = "config/", 1000, 300, 20
	if r.setLocalReaders != nil {
		if err := r.setLocalReaders(prefix); err != nil {
			return nil, err
		}
	}
	l := load{scenario: &scenario{}, stores: r.stores, timeout: waitLimit}
	value := randomBytes(64)
	latency := l.runBench(ctx, bench.Config{
		Load: workload.Load{Rate: rate}, Warmup: 5 * time.Second, Duration: 8 * time.Second, OperationContext: ctx,
	}, &source{interval: time.Second / rate, makeOp: func(n int) wire.Op {
		if n < keyCount { // the warm-up creates the keys
			return wire.Op{Kind: wire.OpPut, Key: fmt.Append(nil, prefix, n), Value: value}
		}
		key := fmt.Append(nil, prefix, rand.IntN(keyCount))
		if n%opsPerPut == 0 {
			return wire.Op{Kind: wire.OpPut, Key: key, Value: value}
		}
		return wire.Op{Kind: wire.OpGet, Key: key}
	}}).Summary()
	if l.failedCount > 0 {
		return nil, fmt.Errorf("%d operations failed; the first one: %s", l.failedCount, l.firstFailure)
	}
	return []string{formatNumber(latency.Mean), formatNumber(latency.P50), formatNumber(latency.P99)}, nil
}

func throughput(valueBytes, clientCount int, loss float64) measureFunc {
	const warmup, duration = 14 * time.Second, 8 * time.Second // congestion control needs time to settle
	return func(r *regionRun, ctx context.Context) ([]string, error) {
		if err := r.router.SetLinks(wan.Link{Loss: loss}); err != nil {
			return nil, err
		}
		sent := make(chan uint64, 2)
		for _, at := range []time.Duration{warmup, warmup + duration} {
			time.AfterFunc(at, func() { sent <- r.router.BytesSent() })
		}
		count := float64(r.put(ctx, putLoad{
			Load: workload.Load{ClientCount: clientCount}, regionCount: 3, valueBytes: valueBytes,
			warmup: warmup, duration: duration,
		}).Answered)
		before, after := <-sent, <-sent
		return []string{formatNumber(count / duration.Seconds()), formatNumber(float64(after-before) / count)}, nil
	}
}

// burst writes faster than the links allow, and returns two cells. The first is the outage: the time from the end of
// the burst until a small put takes less than a second in each region. The second is the bytes sent, relative to the
// minimum, which is two copies of each stored value: one for each other member.
func (r *regionRun) burst(ctx context.Context) ([]string, error) {
	const valueBytes, duration = 4096, 3 * time.Second
	if err := r.router.SetLinks(wan.Link{BitsPerSecond: 5_000_000}); err != nil {
		return nil, err
	}
	before := r.router.BytesSent()
	var running sync.WaitGroup
	running.Go(func() {
		r.put(ctx, putLoad{Load: workload.Load{Rate: 600}, regionCount: 3, valueBytes: valueBytes, duration: duration})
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
	return []string{outage, formatNumber(float64(sent) / float64(2*stored*valueBytes))}, err
}

func (r *regionRun) join(ctx context.Context) ([]string, error) {
	if err := r.fill(ctx, putLoad{valueBytes: 20_000, putCount: 10_000}); err != nil {
		return nil, err
	}
	r.awaitCaughtUp(ctx, 2)
	time.Sleep(5 * time.Second) // etcd refuses new members until its connections are that old
	if err := r.addLearner(ctx); err != nil {
		return nil, err
	}
	return []string{r.awaitCaughtUp(ctx, 3)}, nil
}

func (r *regionRun) catchUp(ctx context.Context) ([]string, error) {
	r.members[2].kill()
	err := r.fill(ctx, putLoad{valueBytes: 4096, putCount: 10_000})
	if err = errors.Join(err, r.router.SetLinks(wan.Link{Loss: 0.001})); err != nil {
		return nil, err
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	running.Go(func() {
		r.put(ctx, putLoad{Load: workload.Load{Rate: 50}, regionCount: 2, valueBytes: 4096, duration: fillTimeout})
	})
	time.Sleep(3 * time.Second)
	if err := r.start(2); err != nil {
		return nil, err
	}
	return []string{r.awaitCaughtUp(ctx, 2)}, nil
}

func (r *regionRun) overwrite(ctx context.Context) ([]string, error) {
	r.members[2].kill()
	err := r.fill(ctx, putLoad{valueBytes: 20_000, putCount: 25_000, keyCount: 1000})
	peak := max(r.members[0].memoryBytes("VmHWM"), r.members[1].memoryBytes("VmHWM"))
	return []string{formatNumber(peak / (1 << 20))}, err
}

// awaitCaughtUp returns the seconds until a member applies a put of the first member within a second.
func (r *regionRun) awaitCaughtUp(ctx context.Context, member int) (seconds string) {
	return timeUntil(ctx, func(ctx context.Context) bool {
		key := fmt.Sprint("marker", rand.Uint64())
		if r.stores[0].Put(ctx, key, nil) != nil {
			return false
		}
		s, err := r.connect(ctx, member, true)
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

// timeUntil makes one attempt per second, and returns the seconds until one has succeeded.
func timeUntil(ctx context.Context, attempt func(context.Context) bool) (seconds string) {
	for start := time.Now(); time.Since(start) < waitLimit && ctx.Err() == nil; {
		limited, cancel := context.WithTimeout(ctx, time.Second)
		succeeded := attempt(limited)
		if !succeeded {
			<-limited.Done()
		}
		if cancel(); succeeded {
			return formatNumber(time.Since(start).Seconds())
		}
	}
	return fmt.Sprint("over ", waitLimit.Seconds())
}
