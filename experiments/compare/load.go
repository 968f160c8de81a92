package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

type kind int

const (
	put  kind = iota // random keys, for a certain time
	fill             // each key once
	scan             // all keys of fill
	idle
	watch // each client receives all writes; an operation is one event
)

// A scenario is a closed loop: a client has to wait for the result before it sends the next operation.
type scenario struct {
	name        string
	kind        kind
	members     int // 0 is three
	clients     int
	connections int  // to one member each; 0 is one per client, but at most 100
	value       int  // bytes
	beside      int  // size of the values that one more client puts, ten times per second
	keys        int  // 0 is 100,000
	plain       bool // without sessions, so that a write may take effect twice, as with etcd
	once        bool // not in each round

	results [2][]measurement // ours, etcd's
}

// measurement is the result of one scenario on one side. CPU time and bytes are the sum over all members.
type measurement struct {
	members   float64
	seconds   float64
	latencies []time.Duration // sorted
	failed    int64
	failure   string // the first one
	used      usage
}

// opTimeout is long enough to be reached only by an operation that hangs.
const opTimeout = 10 * time.Second

func (s *scenario) measure(ctx context.Context, side *cluster, length time.Duration, seed int64) (measurement, error) {
	m := measurement{members: float64(len(side.pids))}
	connections := s.connections
	if connections == 0 {
		connections = min(s.clients, 100)
	}
	stores := make([]store, connections)
	for i := range stores {
		var err error
		if stores[i], err = side.connect(ctx, i%len(side.pids), s.plain); err != nil {
			return m, fmt.Errorf("connect: %w", err)
		}
		defer stores[i].Close()
	}
	load := load{scenario: s, stores: stores, seed: uint64(seed)}
	// Our clients connect to all members, and new connections are busy with handshakes and probes for a while.
	warmUp := max(length/5, time.Duration(connections*len(side.pids))*4*time.Millisecond)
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
	load.failed.Store(0)
	switch s.kind {
	case idle:
		select {
		case <-ctx.Done():
		case <-time.After(length):
		}
	case watch:
		m.latencies = load.notify(ctx, cancel, length)
	default:
		m.latencies = load.run(ctx, length)
	}
	m.seconds = time.Since(start).Seconds()
	after, err := side.usage()
	if err != nil {
		return m, err
	}
	m.used = after.since(before)
	m.failed = load.failed.Load()
	if m.failed > 0 {
		m.failure = fmt.Sprint(load.failure.Load())
	}
	slices.Sort(m.latencies)
	return m, ctx.Err()
}

type load struct {
	*scenario
	stores  []store
	watches []iter.Seq[[]byte]
	seed    uint64
	next    atomic.Int64 // the next key of fill
	failed  atomic.Int64
	failure atomic.Value // string
}

// check counts an operation that has failed.
func (l *load) check(err error) {
	if err != nil {
		l.failed.Add(1)
		l.failure.CompareAndSwap(nil, err.Error())
	}
}

// prepare does the work that is not measured.
func (l *load) prepare(ctx context.Context, warmUp time.Duration) error {
	switch l.kind {
	case put:
		l.run(ctx, warmUp)
	case watch:
		for i := range l.clients {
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
	pacedPrefix = "w"
	besideEvery = 100 * time.Millisecond
	notifyEvery = 5 * time.Millisecond
)

// paced starts puts at a fixed rate, and waits until all of them have ended.
func (l *load) paced(ctx context.Context, count int, every time.Duration, value func() []byte) {
	var puts sync.WaitGroup
	start := time.Now()
	for i := 0; i < count && ctx.Err() == nil; i++ {
		time.Sleep(time.Until(start.Add(time.Duration(i) * every)))
		puts.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, opTimeout)
			defer cancel()
			l.check(l.stores[i%len(l.stores)].Put(ctx, fmt.Sprint(pacedPrefix, i), value()))
		})
	}
	puts.Wait()
}

// notify writes the watched keys. For each event, it returns the time since the start of its put. It calls giveUp if
// events are missing for too long.
func (l *load) notify(ctx context.Context, giveUp func(), length time.Duration) []time.Duration {
	start, count := time.Now(), max(1, int(length/notifyEvery))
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
			l.check(fmt.Errorf("a watch ended after %d of %d events", len(latencies[i]), count))
		})
	}
	l.paced(ctx, count, notifyEvery, func() []byte {
		value := make([]byte, l.value)
		binary.BigEndian.PutUint64(value, uint64(time.Since(start)))
		return value
	})
	defer time.AfterFunc(opTimeout, giveUp).Stop()
	watchers.Wait()
	return slices.Concat(latencies...)
}

// run returns the latency of each operation that succeeded.
func (l *load) run(ctx context.Context, length time.Duration) []time.Duration {
	end := time.Now().Add(length)
	latencies := make([][]time.Duration, l.clients)
	var clients sync.WaitGroup
	for i := range l.clients {
		clients.Go(func() {
			random := rand.New(rand.NewPCG(l.seed, uint64(i)))
			value := make([]byte, l.value)
			for j := range value {
				value[j] = byte(random.Uint32()) // must not compress
			}
			for ctx.Err() == nil {
				if l.kind != fill && time.Now().After(end) {
					return
				}
				start := time.Now()
				more, err := l.operation(ctx, l.stores[i%len(l.stores)], random, value)
				switch {
				case !more:
					return
				case err != nil:
					l.check(err)
				default:
					latencies[i] = append(latencies[i], time.Since(start))
				}
			}
		})
	}
	if l.beside > 0 {
		value := make([]byte, l.beside)
		_, _ = rand.NewChaCha8([32]byte{}).Read(value) // never fails
		l.paced(ctx, int(length/besideEvery), besideEvery, func() []byte { return value })
	}
	clients.Wait()
	return slices.Concat(latencies...)
}

// operation returns false if there is nothing left to do.
func (l *load) operation(ctx context.Context, to store, random *rand.Rand, value []byte) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, opTimeout)
	defer cancel()
	switch l.kind {
	case scan:
		count, err := to.Scan(ctx, fillKey(0), fillKey(l.keys))
		if err == nil && count != l.keys {
			err = fmt.Errorf("scan returned %d keys instead of %d", count, l.keys)
		}
		return true, err
	case fill:
		n := int(l.next.Add(1)) - 1
		if n >= l.keys {
			return false, nil
		}
		return true, to.Put(ctx, fillKey(n), value)
	default:
		keys := l.keys
		if keys == 0 {
			keys = 100_000
		}
		return true, to.Put(ctx, fmt.Sprintf("p%07d", random.IntN(keys)), value)
	}
}

func fillKey(n int) string { return fmt.Sprintf("f%07d", n) }
