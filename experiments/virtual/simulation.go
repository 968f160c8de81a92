package virtual

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/internal/events"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
)

// serverDefaults returns the default configuration of a real server. The caller must not modify it.
var serverDefaults = sync.OnceValue(func() *server.Config { return new(server.DefaultConfig()) })

// SuspectTimeout returns how long a replica may be silent before its peers suspect it.
func SuspectTimeout() time.Duration { return serverDefaults().Timing.Suspect }

// setupTime precedes the warm-up. As on real replicas, the leader is elected and the sessions are opened before the
// load starts.
const setupTime = time.Second

// simulation is the state of one run.
type simulation struct {
	point   measure.Point
	now     time.Duration
	events  events.Queue
	hosts   []*host
	links   [][]link
	load    *load
	meter   *measure.Meter
	scratch []byte
	err     error // the error that ends the run, or nil
}

// link is one direction between two sites.
type link struct {
	rand          *rand.Rand
	delay         time.Duration
	lastArrivalAt time.Duration // when the last frame arrives
	isCut         bool
}

// RunPoint runs a point in virtual time. It is an experiments.Runner.
func RunPoint(ctx context.Context, p measure.Point) (measure.Result, error) {
	sim, err := newSimulation(p)
	if err != nil {
		return measure.Result{}, err
	}
	if err := sim.start(); err != nil {
		return measure.Result{}, err
	}
	for steps := 0; sim.err == nil && !sim.load.done(); steps++ {
		if steps%4096 == 0 && ctx.Err() != nil {
			return measure.Result{}, ctx.Err()
		}
		at, run := sim.events.PopDue(setupTime + p.Warmup + p.Duration + measure.DrainTimeout)
		if run == nil {
			break
		}
		sim.now = at
		run()
	}
	sim.meter.Finish()
	return sim.meter.Result(), sim.err
}

func newSimulation(p measure.Point) (*simulation, error) {
	if err := p.Validate(); err != nil {
		return nil, err
	}
	sim := &simulation{point: p}
	sim.meter = measure.NewMeter(&sim.point)
	var err error
	if sim.load, err = newLoad(sim); err != nil {
		return nil, err
	}
	for i := range p.ReplicaCount {
		row := make([]link, p.ReplicaCount)
		for j := range row {
			row[j] = link{rand: measure.NewStream(p.StreamSeed(), measure.StreamLink, i<<8|j), delay: p.Profile.OneWay(i, j)}
		}
		h, err := newHost(sim, i)
		if err != nil {
			return nil, fmt.Errorf("start replica %d: %w", i+1, err)
		}
		sim.links, sim.hosts = append(sim.links, row), append(sim.hosts, h)
	}
	return sim, nil
}

// start connects the replicas without delay, spreads their ticks over one interval, and schedules the load.
func (sim *simulation) start() error {
	for i, h := range sim.hosts {
		sim.after(time.Duration(i)*serverDefaults().Timing.Tick/time.Duration(len(sim.hosts)), h.tick)
		h.sendHeartbeats()
		for j, other := range sim.hosts {
			if i == j {
				continue
			}
			if err := other.node.HandleHello(sim.now, h.node.Hello(replicaID(j))); err != nil {
				return fmt.Errorf("connect replica %d to %d: %w", i+1, j+1, err)
			}
		}
	}
	sim.load.openSessions()
	sim.after(setupTime, sim.load.start)
	sim.after(setupTime+sim.point.Warmup/4, sim.beginOutage) // the replicas have measured their round trips by then
	if sim.point.Fault.CrashedReplica != 0 {
		sim.after(setupTime+sim.meter.CrashAt(), sim.crashSite)
	}
	return nil
}

func (sim *simulation) after(delay time.Duration, f func()) { sim.events.Add(sim.now+delay, f) }

// loadTime returns the time since the start of the warm-up, which is the clock of the meter.
func (sim *simulation) loadTime() time.Duration { return sim.now - setupTime }

// frameOverhead is the size of a frame header in bytes.
const frameOverhead = 6

// send combines the messages of a turn for one replica into one frame.
func (sim *simulation) send(from int, messages []epaxos.Envelope) {
	for to := range sim.hosts {
		var frame []epaxos.Message
		sim.scratch = sim.scratch[:0]
		for _, e := range messages {
			if e.To != replicaID(to) {
				continue
			}
			frame = append(frame, e.Message)
			if !measure.IsBackground(e.Message) {
				sim.scratch = wire.AppendMessage(sim.scratch, e.Message)
				sim.meter.CountMessage(sim.loadTime(), from, to)
			}
		}
		if len(sim.scratch) > 0 {
			sim.meter.CountFrame(sim.loadTime(), len(sim.scratch)+frameOverhead)
		}
		if len(frame) > 0 && !sim.links[from][to].isCut {
			sim.transmit(from, to, frame)
		}
	}
}

// transmit schedules the delivery of a frame after the link's delay, jitter and retransmissions. Frames on a link
// arrive in order.
func (sim *simulation) transmit(from, to int, frame []epaxos.Message) {
	l := &sim.links[from][to]
	h := sim.hosts[to]
	e := &sim.point.Emulation
	extraDelay := time.Duration(l.rand.Float64() * e.JitterPercent / 100 * float64(l.delay))
	for l.rand.Float64()*100 < e.LossPercent {
		extraDelay += 2*l.delay + 2*l.delay/8 // the sender detects the loss after 9/8 of a round trip
	}
	l.lastArrivalAt = max(sim.now+l.delay+extraDelay, l.lastArrivalAt)
	h.after(l.lastArrivalAt-sim.now, func() {
		h.lastHeardAt[from] = sim.now
		for i := range frame { // each message costs processor time
			h.enqueue(func() { h.node.Deliver(sim.now, replicaID(from), wire.FrameHeader{}, frame[i:i+1]) })
		}
	})
}

// beginOutage lets the failures of the point's Outage begin.
func (sim *simulation) beginOutage() {
	outage := &sim.point.Fault.Outage
	for _, column := range outage.Down {
		sim.hosts[column].crashed = true
	}
	for _, column := range outage.Slow {
		sim.hosts[column].isSlow = true
	}
	if ends := outage.CutLink; ends != nil {
		sim.links[ends[0]][ends[1]].isCut = true
		sim.links[ends[1]][ends[0]].isCut = true
	}
}

// crashSite stops the site that the point's Fault specifies.
func (sim *simulation) crashSite() {
	target := sim.point.Fault.CrashedReplica - 1
	if target < 0 {
		target = sim.point.LeaderOrder()[0]
		for i, h := range sim.hosts {
			if h.probe.IsLeader() {
				target = i
			}
		}
	}
	sim.meter.RecordCrash(target)
	sim.hosts[target].crashed = true
	sim.load.stopRegion(target)
}
