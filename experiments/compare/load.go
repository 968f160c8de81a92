package main

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/epaxos/epaxos/experiments/bench"
	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/workload"
	"github.com/epaxos/epaxos/internal/wire"
)

type scenarioKind int

const (
	put  scenarioKind = iota // writes random keys, for a certain time
	fill                     // writes each key once
	scan                     // reads all keys of fill
	idle
	watch // each client receives all writes; an operation is one event
)

// A scenario is a closed loop: a client waits for the result before it sends the next operation.
type scenario struct {
	name            string
	kind            scenarioKind
	memberCount     int // 0 means three
	clientCount     int
	connCount       int // connections, each to one member; 0 means one per client, but at most 100
	valueBytes      int
	backgroundBytes int  // size of the values that one more client puts, ten times per second
	keyCount        int  // 0 means 100,000
	noSession       bool // whether to use no sessions, so that a write may take effect twice, as with etcd
	firstRoundOnly  bool

	results [2][]measurement // the measurements of epaxos (index 0) and of etcd (index 1)
}

// measurement is the result of one scenario on one side. CPU time and bytes are the sum over all members.
type measurement struct {
	memberCount    float64
	seconds        float64
	succeededCount int // successful operations
	latency        measure.Latency
	failedCount    int
	firstFailure   string
	usage          usage
}

// opTimeout is long enough to be reached only by an operation that hangs.
const opTimeout = 10 * time.Second

func (s *scenario) measure(ctx context.Context, side *cluster, length time.Duration, seed int64) (measurement, error) {
	if side.ownClients {
		return s.measureWithBench(ctx, side, length, seed)
	}
	m := measurement{memberCount: float64(len(side.members))}
	connections := s.connCount
	if connections == 0 {
		connections = min(s.clientCount, 100)
	}
	stores := make([]store, connections)
	for i := range stores {
		var err error
		if stores[i], err = side.connect(ctx, i%len(side.members), s.noSession); err != nil {
			return m, fmt.Errorf("connect: %w", err)
		}
		defer stores[i].Close()
	}
	load := load{scenario: s, stores: stores, seed: uint64(seed)}
	// Our clients connect to all members, and new connections are busy with handshakes and probes for a while. So the
	// warm-up grows with the number of connections.
	warmUp := max(length/5, time.Duration(connections*len(side.members))*4*time.Millisecond)
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := load.prepare(watching, warmUp); err != nil {
		return m, err
	}
	before, err := side.usage()
	if err != nil {
		return m, err
	}
	start := time.Now()
	load.failedCount = 0
	var eventDelays []time.Duration
	switch s.kind {
	case idle:
		select {
		case <-ctx.Done():
		case <-time.After(length):
		}
	case watch:
		eventDelays = load.measureWatches(ctx, cancel, length)
	default:
		m.succeededCount, m.latency = load.run(ctx, length)
	}
	m.seconds = time.Since(start).Seconds()
	after, err := side.usage()
	if err != nil {
		return m, err
	}
	m.usage = after.since(before)
	if s.kind == watch {
		slices.Sort(eventDelays)
		m.succeededCount, m.latency = len(eventDelays), measure.Summarize(eventDelays)
	}
	m.failedCount, m.firstFailure = load.failedCount, load.firstFailure
	return m, ctx.Err()
}

// load is one run of a scenario on one side.
type load struct {
	*scenario
	stores  []store
	watches []iter.Seq[[]byte]
	seed    uint64
	timeout time.Duration // timeout of an operation; 0 means opTimeout

	mu           sync.Mutex // guards the fields below while clients are running
	failedCount  int
	firstFailure string
}

func (l *load) recordFailure(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.failedCount++; l.failedCount == 1 {
		l.firstFailure = err.Error()
	}
}

// prepare does the unmeasured work before a scenario: it warms up with puts, or opens the watches.
func (l *load) prepare(ctx context.Context, warmUp time.Duration) error {
	switch l.kind {
	case put:
		l.run(ctx, warmUp)
	case watch:
		for i := range l.clientCount {
			values, err := l.stores[i%len(l.stores)].Watch(ctx, pacedPrefix)
			if err != nil {
				return fmt.Errorf("watch: %w", err)
			}
			l.watches = append(l.watches, values)
		}
		time.Sleep(warmUp)
	}
	return nil
}

const (
	pacedPrefix        = "w"
	backgroundInterval = 100 * time.Millisecond // time between puts beside the measured ones
	watchedInterval    = 5 * time.Millisecond   // time between puts of watched keys
	fillTimeout        = 24 * time.Hour
)

// run runs the closed loop of the scenario. It returns the number and the latency of the operations that succeeded.
func (l *load) run(ctx context.Context, length time.Duration) (int, measure.Latency) {
	if l.backgroundBytes > 0 {
		value := randomBytes(l.backgroundBytes)
		var background sync.WaitGroup
		defer background.Wait()
		background.Go(func() {
			l.putAtFixedRate(ctx, int(length/backgroundInterval), backgroundInterval, func() []byte { return value })
		})
	}
	config := bench.Config{Load: workload.Load{ClientCount: l.clientCount}, Duration: length, OperationContext: ctx}
	if l.kind == fill {
		config.Duration = fillTimeout // the last key stops the load
	}
	loadCtx, stop := context.WithCancel(ctx)
	defer stop()
	random := rand.New(rand.NewPCG(l.seed, 0))
	values := randomBytes(l.clientCount * l.valueBytes)
	total := l.runBench(loadCtx, config, &source{makeOp: func(n int) wire.Op {
		var key string
		switch l.kind {
		case scan:
			return wire.Op{Kind: wire.OpRange, Key: []byte(fillKey(0)), End: []byte(fillKey(l.keyCount))}
		case fill:
			if n >= l.keyCount-1 {
				stop()
			}
			key = fillKey(n % l.keyCount) // clients that have not noticed the stop yet overwrite a key
		default:
			key = fmt.Sprintf("p%07d", random.IntN(cmp.Or(l.keyCount, 100_000)))
		}
		return wire.Op{Kind: wire.OpPut, Key: []byte(key), Value: values[n%l.clientCount*l.valueBytes:][:l.valueBytes]}
	}})
	return total.Answered, total.Summary()
}

// putAtFixedRate starts count puts, and waits until all of them have ended.
func (l *load) putAtFixedRate(ctx context.Context, count int, interval time.Duration, value func() []byte) {
	config := bench.Config{
		Load:     workload.Load{Rate: 1 / interval.Seconds()},
		Duration: time.Duration(count) * interval, DrainTimeout: opTimeout, OperationContext: ctx,
	}
	l.runBench(ctx, config, &source{interval: interval, makeOp: func(n int) wire.Op {
		return wire.Op{Kind: wire.OpPut, Key: fmt.Append(nil, pacedPrefix, n), Value: value()}
	}})
}

// runBench sends the operations of a source over all connections.
func (l *load) runBench(ctx context.Context, config bench.Config, ops *source) *bench.Stats {
	region := bench.Region{Source: ops}
	for _, s := range l.stores {
		region.Targets = append(region.Targets, &target{load: l, store: s, async: config.Load.IsOpen()})
	}
	config.Regions = []bench.Region{region}
	return &bench.Run(ctx, config).Total
}

// measureWatches writes the watched keys. For each event, it returns the time since the start of its put.
// It calls cancelWatches if events are missing for too long.
func (l *load) measureWatches(ctx context.Context, cancelWatches func(), length time.Duration) []time.Duration {
	start, count := time.Now(), max(1, int(length/watchedInterval))
	latencies := make([][]time.Duration, len(l.watches))
	var watchers sync.WaitGroup
	for i, values := range l.watches {
		watchers.Go(func() {
			for value := range values {
				latencies[i] = append(latencies[i], time.Since(start)-time.Duration(binary.BigEndian.Uint64(value)))
				if len(latencies[i]) == count {
					return
				}
			}
			l.recordFailure(fmt.Errorf("a watch ended after %d of %d events", len(latencies[i]), count))
		})
	}
	l.putAtFixedRate(ctx, count, watchedInterval, func() []byte {
		value := make([]byte, l.valueBytes)
		binary.BigEndian.PutUint64(value, uint64(time.Since(start)))
		return value
	})
	defer time.AfterFunc(opTimeout, cancelWatches).Stop()
	watchers.Wait()
	return slices.Concat(latencies...)
}

// source is a bench.Source that starts at once and has a constant interval.
type source struct {
	makeOp   func(n int) wire.Op // returns operation n, counted from 0
	interval time.Duration
	opCount  int
}

func (s *source) NextOp() wire.Op {
	s.opCount++
	return s.makeOp(s.opCount - 1)
}

func (s *source) NextInterval() time.Duration {
	if s.opCount == 0 {
		return 0
	}
	return s.interval
}

func (s *source) StartDelay() time.Duration { return 0 }

// target is a bench.Target that executes puts, gets and scans on one connection.
type target struct {
	load  *load
	store store
	async bool // whether Start returns before the result, as an open loop requires
}

func (t *target) Start(ctx context.Context, op *wire.Op, done func(bench.Answer)) {
	run := func() {
		var answer bench.Answer
		if err := t.execute(ctx, op); err != nil {
			t.load.recordFailure(err)
			answer.FailureCause = "failed"
		}
		done(answer)
	}
	if t.async {
		go run()
	} else {
		run()
	}
}

func (t *target) execute(ctx context.Context, op *wire.Op) error {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(t.load.timeout, opTimeout))
	defer cancel()
	if op.Kind == wire.OpPut {
		return t.store.Put(ctx, string(op.Key), op.Value)
	}
	if op.Kind == wire.OpGet {
		return t.store.Read(ctx, string(op.Key))
	}
	count, err := t.store.Scan(ctx, string(op.Key), string(op.End))
	if err == nil && count != t.load.keyCount {
		return fmt.Errorf("scan returned %d keys instead of %d", count, t.load.keyCount)
	}
	return err
}

// randomBytes returns data that does not compress.
func randomBytes(n int) []byte {
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data) // never fails
	return data
}

func fillKey(n int) string { return fmt.Sprintf("f%07d", n) }
