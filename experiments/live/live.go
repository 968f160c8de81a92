package live

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/experiments/bench"
	"github.com/epaxos/epaxos/experiments/loopback"
	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/internal/hooks"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/server"
)

const (
	// connectTimeout limits how long it can take until replicas and clients are connected.
	connectTimeout = time.Minute
	// inFlightMax is the maximum number of concurrent requests of a region.
	inFlightMax = 1 << 16
)

// run holds the cluster, the clients and the meter of one point.
type run struct {
	point   *measure.Point
	cluster *loopback.Cluster
	clients []*clients.Client // one client per region; nil for regions without load
	probes  []*probe          // one probe per replica

	mu        sync.Mutex // guards the fields below, and the meter
	meter     *measure.Meter
	startedAt time.Time // start of the meter's clock; constant while there is load
	regions   []*region // nil before the load starts, and for sites without clients
}

// Run executes a point. In real time, it takes the warm-up, the measured time and at most measure.DrainTimeout. Other
// work on the machine distorts the result. Run is an experiments.Runner.
func Run(ctx context.Context, p measure.Point) (measure.Result, error) {
	began := time.Now()
	r := &run{point: &p, meter: measure.NewMeter(&p)}
	cost, err := r.execute(ctx)
	err = errors.Join(err, r.close())
	if err != nil {
		return measure.Result{}, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.meter.Finish()
	cost.Wall = time.Since(began)
	return r.meter.RealResult(cost), nil
}

func (r *run) execute(ctx context.Context) (measure.Cost, error) {
	if err := r.start(ctx); err != nil {
		return measure.Cost{}, err
	}
	// Requests without a response by the end of this context count as unanswered.
	loadCtx, stop := context.WithTimeout(ctx, r.point.Warmup+r.point.Duration+measure.DrainTimeout)
	defer stop()
	config := r.prepareLoad(loadCtx)
	var load sync.WaitGroup
	load.Go(func() { bench.Run(loadCtx, config) })
	cost, err := r.measureCost(ctx)
	if err != nil {
		stop()
	}
	load.Wait()
	return cost, errors.Join(err, r.cluster.Err())
}

// start starts the replicas and clients.
func (r *run) start(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	p := r.point
	n := p.ReplicaCount
	for column := range n {
		r.probes = append(r.probes, &probe{run: r, column: column})
	}
	options := loopback.Options{ReplicaCount: n, Profile: &p.Profile, Seed: p.StreamSeed(), Configure: r.configureReplica}
	if p.Protocol.Family == "epaxos" {
		options.F, options.E = &p.Protocol.F, &p.Protocol.E
	}
	var err error
	if r.cluster, err = loopback.New(options); err != nil {
		return err
	}
	if err := r.configureLinks(); err != nil {
		return err
	}
	dial := []clients.Option{
		clients.WithInFlight(inFlightMax), clients.WithTimeout(p.Warmup + p.Duration + 2*measure.DrainTimeout),
	}
	if p.Protocol.Family != "epaxos" { // sessions are only needed for forwarding to homes, which only EPaxos* has
		dial = append(dial, clients.WithoutSession())
	}
	if p.Protocol.Family != "epaxos" || p.Fault.SlowReplica == 0 {
		// Clients must not switch to another replica, because we want to measure replicas, and not failover in clients.
		dial = append(dial, clients.WithPolicy(clients.Policy{
			Margin: time.Hour, SuspectAfter: time.Hour, StallAfter: time.Hour, HedgeAfter: time.Hour,
		}))
	}
	entries := map[int]int{}
	for _, region := range p.Regions() {
		entries[region] = p.EntryReplica(region)
	}
	r.clients, err = r.cluster.DialSites(ctx, entries, dial...)
	return err
}

// configureReplica applies the tuning and the protocol of the point to a replica, and attaches its probe.
func (r *run) configureReplica(c *server.Config) {
	c.ClientRequests = inFlightMax
	adapt := hooks.SetNodeConfigAdapter.(func(*server.Config, func(*replica.Config)))
	adapt(c, func(node *replica.Config) { r.probes[node.ID-1].attach(c, node) })
}

// configureLinks sets the jitter and loss of the links between replicas.
func (r *run) configureLinks() error {
	e := &r.point.Emulation
	for a := range r.point.ReplicaCount {
		for b := range a {
			oneWay := float64(r.point.Profile.OneWay(a, b))
			link := wan.Link{Loss: e.LossPercent / 100, Jitter: time.Duration(e.JitterPercent / 100 * oneWay)}
			if err := r.cluster.Emulator.SetLink(a, b, link); err != nil {
				return err
			}
		}
	}
	return nil
}

// now returns the time on the meter's clock.
func (r *run) now() time.Duration { return time.Since(r.startedAt) }

// measureCost waits until the measured time ends, and reads the counters at its start and end. If there is a crash in
// the point, that site is stopped.
func (r *run) measureCost(ctx context.Context) (measure.Cost, error) {
	p := r.point
	end := p.Warmup + p.Duration
	if err := r.sleepUntil(ctx, p.Warmup); err != nil {
		return measure.Cost{}, err
	}
	before := r.usage(nil)
	if p.Fault.CrashedReplica != 0 {
		if err := r.sleepUntil(ctx, r.meter.CrashAt()); err != nil {
			return measure.Cost{}, err
		}
		last := r.statuses(nil)
		if err := r.crashSite(); err != nil {
			return measure.Cost{}, err
		}
		before.lastStatuses = last
	}
	if err := r.sleepUntil(ctx, end); err != nil {
		return measure.Cost{}, err
	}
	after := r.usage(before.lastStatuses)
	return measure.Cost{
		Bytes: after.bytes - before.bytes, Syncs: after.groupCount - before.groupCount, CPU: after.cpuTime - before.cpuTime,
	}, nil
}

// resourceUsage contains the resources used since the start.
type resourceUsage struct {
	bytes, groupCount uint64
	cpuTime           time.Duration
	lastStatuses      []server.Status // the last status of the replicas before the crash
}

func (r *run) usage(last []server.Status) resourceUsage {
	s := resourceUsage{cpuTime: loopback.CPUTime()}
	for _, status := range r.statuses(last) {
		s.groupCount += status.Groups
		for _, peer := range status.Peers {
			s.bytes += peer.SentBytes
		}
	}
	return s
}

// statuses returns the status of all replicas. If a replica has stopped, the last known status is returned.
func (r *run) statuses(last []server.Status) []server.Status {
	all := make([]server.Status, len(r.cluster.Replicas))
	for i, replica := range r.cluster.Replicas {
		select {
		case <-replica.Done():
			if last != nil {
				all[i] = last[i]
			}
		default:
			all[i] = replica.StatusNow()
		}
	}
	return all
}

// crashSite stops the replica and the clients of a site.
func (r *run) crashSite() error {
	column := r.point.Fault.CrashedReplica - 1
	if column < 0 {
		column = r.point.LeaderOrder()[0]
		for i, p := range r.probes {
			if p.IsLeader() {
				column = i
			}
		}
	}
	r.mu.Lock()
	r.meter.RecordCrash(column)
	r.stopRegion(column)
	r.mu.Unlock()
	return r.cluster.Kill(epaxos.ReplicaID(column + 1))
}

func (r *run) sleepUntil(ctx context.Context, at time.Duration) error {
	timer := time.NewTimer(at - r.now())
	defer timer.Stop()
	select {
	case <-timer.C:
		return r.cluster.Err()
	case <-ctx.Done():
		return fmt.Errorf("interrupted: %w", ctx.Err())
	}
}

func (r *run) close() error {
	err := loopback.CloseAll(r.clients)
	if r.cluster != nil {
		err = errors.Join(err, r.cluster.Close())
	}
	return err
}
