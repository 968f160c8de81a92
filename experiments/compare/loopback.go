package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/epaxos/epaxos/experiments/bench"
)

// compareLoopback measures on the disk as it is, and then with slow syncs.
func compareLoopback(ctx context.Context, o *options) error {
	t := &table{title: "on one machine", sides: o.sides(
		side{name: "etcd", program: o.etcdPath, kind: kindEtcd},
		side{name: "with TLS", program: o.etcdPath, kind: kindEtcd, hasTLS: true},
	)}
	defer t.print(os.Stdout) // even if it is not complete
	if err := measureLoopback(ctx, o, t, 0, seedWithTxns, loopbackScenarios); err != nil {
		return err
	}
	return measureLoopback(ctx, o, t, slowSync, seedWithTxns, slowDiskScenarios)
}

// compareNATS measures the puts on loopback.
func compareNATS(ctx context.Context, o *options) error {
	t := &table{title: "puts on one machine", sides: o.sides(
		side{name: "NATS", program: o.natsPath, kind: kindNATS},
		side{name: "with TLS", program: o.natsPath, kind: kindNATS, hasTLS: true},
	)}
	defer t.print(os.Stdout)
	return measureLoopback(ctx, o, t, 0, seedWithPuts, putScenarios)
}

// measureLoopback runs scenarios on one new cluster for each side, after seed has written its keys.
func measureLoopback(
	ctx context.Context, o *options, t *table, syncDelay time.Duration, seed loopbackScenario, all []loopbackScenario,
) error {
	chosen := slices.DeleteFunc(slices.Clone(all), func(s loopbackScenario) bool { return !o.filter.MatchString(s.name) })
	if len(chosen) == 0 {
		return nil
	}
	var clusters []*cluster
	for i, side := range t.sides {
		c := &cluster{
			side: side, dir: filepath.Join(o.dir, fmt.Sprint(t.title, " ", i, " ", syncDelay)),
			network: network{basePort: o.basePort + 10*i}, syncDelay: syncDelay,
		}
		defer c.close()
		if err := c.form(ctx, 3); err != nil {
			return fmt.Errorf("start %s: %w", side.name, err)
		}
		if _, err := seed.measure(ctx, c, forever); err != nil {
			return fmt.Errorf("%s, write the keys: %w", side.name, err)
		}
		clusters = append(clusters, c)
	}
	// One load has all its rounds before the next one begins, so that large values come last.
	for _, s := range chosen {
		for round := range o.roundCount {
			err := t.measureRound(s.name, round, func(side int) ([]sample, error) {
				return s.measure(ctx, clusters[side], o.duration)
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// A loopbackScenario is a load on clusters that have seedKeyCount keys.
type loopbackScenario struct {
	name string
	load
	connCount int                                               // each to one member; 0 means one to each member
	beside    *load                                             // runs meanwhile, without being measured
	prepare   func(context.Context, []store) (operation, error) // if set, it returns the operation of load
	report    func(loopbackResult) []sample                     // nil means rateAndCost
}

// measure runs the scenario once.
func (s loopbackScenario) measure(ctx context.Context, c *cluster, length time.Duration) ([]sample, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stores := make([]store, cmp.Or(s.connCount, len(c.members)))
	var err error
	for i := range stores {
		if stores[i], err = c.connect(ctx, i%len(c.members)); err != nil {
			return nil, fmt.Errorf("connect: %w", err)
		}
		defer stores[i].Close()
	}
	if s.prepare != nil {
		if s.operation, err = s.prepare(ctx, stores); err != nil {
			return nil, err
		}
	}
	if s.beside != nil {
		defer s.beside.start(ctx, stores)()
	}
	if s.count == 0 {
		// Our clients connect to all members, and new connections are busy with handshakes and probes for a while.
		s.duration = max(length/5, time.Duration(len(stores)*len(c.members))*4*time.Millisecond)
		if _, err := s.run(ctx, stores); err != nil {
			return nil, err
		}
	}
	before, err := c.usage()
	if err != nil {
		return nil, err
	}
	start := time.Now()
	s.duration = length
	stats, err := s.run(ctx, stores)
	if err != nil {
		return nil, err
	}
	result := loopbackResult{Stats: stats, seconds: time.Since(start).Seconds()}
	result.usage, err = c.usage()
	result.cpuSeconds -= before.cpuSeconds
	if s.report == nil {
		return rateAndCost(result), err
	}
	return s.report(result), err
}

// loopbackResult is what one run of a scenario has measured.
type loopbackResult struct {
	*bench.Stats
	usage
	seconds float64
}

func (r loopbackResult) cost() sample {
	return sample{"CPU µs", r.cpuSeconds / float64(r.Answered) * 1e6}
}

func rateAndCost(r loopbackResult) []sample {
	return []sample{{"per second", float64(r.Answered) / r.seconds}, r.cost()}
}

func latency(r loopbackResult) []sample { return []sample{{"p50 ms", r.Summary().P50}} }

func latencyAndCost(r loopbackResult) []sample { return append(latency(r), r.cost()) }

func footprint(r loopbackResult) []sample {
	return []sample{{"% of a core", r.cpuSeconds / r.seconds * 100}, {"memory MiB", r.residentBytes / (1 << 20)}}
}
