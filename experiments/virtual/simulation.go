package virtual

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/internal/config"
	"github.com/epaxos/epaxos/internal/events"
	"github.com/epaxos/epaxos/internal/hooks"
	"github.com/epaxos/epaxos/server"
)

// serverDefaults returns the default configuration of a real server. The caller must not modify it.
var serverDefaults = sync.OnceValue(func() *server.Config {
	return new(hooks.ServerConfig.(func(config.Config) server.Config)(config.Default()))
})

// SuspectTimeout returns how long a replica may be silent before its peers suspect it.
func SuspectTimeout() time.Duration { return serverDefaults().Timing.Suspect }

// simulation is the state of one run.
type simulation struct {
	point  measure.Point
	now    time.Duration
	events events.Queue
	hosts  []*host
	nodes  []*epaxosReplica // EPaxos* replicas by column; empty for other protocols
	links  [][]link
	load   *load
	meter  *measure.Meter
	err    error // the error that ends the run, or nil
}

// host is a replica with its emulated machine.
type host struct {
	column        int
	replica       protocolReplica // nil after a crash
	turnScheduled bool
	inbox         []func(protocolReplica)
	lastHeardAt   []time.Duration
	suspected     []bool
}

// link is one direction between two sites.
type link struct {
	rand          *rand.Rand
	delay         time.Duration
	lastArrivalAt time.Duration // when the last frame arrives
}

func newSimulation(p measure.Point) (*simulation, error) {
	if err := p.Validate(); err != nil {
		return nil, err
	}
	sim := &simulation{point: p}
	sim.meter = measure.NewMeter(&sim.point)
	for i := range p.ReplicaCount {
		row := make([]link, p.ReplicaCount)
		for j := range row {
			row[j] = link{rand: measure.NewStream(p.StreamSeed(), measure.StreamLink, i<<8|j), delay: p.Profile.OneWay(i, j)}
		}
		sim.links = append(sim.links, row)
		sim.hosts = append(sim.hosts, &host{
			column: i, lastHeardAt: make([]time.Duration, p.ReplicaCount), suspected: make([]bool, p.ReplicaCount),
		})
	}
	var err error
	sim.load, err = newLoad(sim)
	return sim, err
}

// RunPoint runs a point in virtual time. It is an experiments.Runner.
func RunPoint(ctx context.Context, p measure.Point) (measure.Result, error) {
	sim, err := newSimulation(p)
	if err != nil {
		return measure.Result{}, err
	}
	if err := sim.startReplicas(); err != nil {
		return measure.Result{}, err
	}
	sim.load.start()
	if p.Fault.CrashedReplica != 0 {
		sim.events.Add(sim.meter.CrashAt(), sim.crashSite)
	}
	err = sim.processEvents(ctx, p.Warmup+p.Duration+measure.DrainTimeout, func() bool {
		return sim.now >= p.Warmup+p.Duration && sim.load.inFlight == 0
	})
	if err != nil {
		return measure.Result{}, err
	}
	sim.meter.Finish()
	return sim.meter.Result(), nil
}

// processEvents processes events until the given time, or until done returns true.
func (sim *simulation) processEvents(ctx context.Context, until time.Duration, done func() bool) error {
	for steps := 0; sim.err == nil && !done(); steps++ {
		if steps%4096 == 0 && ctx.Err() != nil {
			return ctx.Err()
		}
		at, run := sim.events.PopDue(until)
		if run == nil {
			break
		}
		sim.now = at
		run()
	}
	return sim.err
}

// startReplicas creates the replicas, connects them without delay, and spreads their ticks over one interval.
func (sim *simulation) startReplicas() (err error) {
	for i, h := range sim.hosts {
		if h.replica, err = sim.newReplica(i); err != nil {
			return fmt.Errorf("start replica %d: %w", i+1, err)
		}
		firstTick := time.Duration(i) * serverDefaults().Timing.Tick / time.Duration(len(sim.hosts))
		sim.events.Add(firstTick, func() { sim.tick(h) })
		sim.sendHeartbeats(h)
	}
	for _, from := range sim.nodes {
		for _, to := range sim.nodes {
			if from == to {
				continue
			}
			if err := to.node.HandleHello(sim.now, from.node.Hello(to.id)); err != nil {
				return fmt.Errorf("connect replica %d to %d: %w", from.id, to.id, err)
			}
		}
	}
	return nil
}

func (sim *simulation) newReplica(column int) (protocolReplica, error) {
	p := &sim.point
	random := measure.NewStream(p.StreamSeed(), measure.StreamCore, 1<<8|column)
	if p.Protocol.Family == "epaxos" {
		e, err := newEPaxosReplica(p, column, random, sim.meter)
		sim.nodes = append(sim.nodes, e)
		return e, err
	}
	c := p.PaxosConfig()
	c.ID, c.Membership, c.StartNumber, c.Rand = replicaID(column), measure.NewMembership(p.ReplicaCount), 1, random
	return newPaxosReplica(c)
}

// tick updates suspicions and the core's clock.
func (sim *simulation) tick(h *host) {
	if h.replica == nil {
		return
	}
	sim.enqueue(h, func(r protocolReplica) {
		for j := range h.lastHeardAt {
			suspected := sim.now-h.lastHeardAt[j] >= SuspectTimeout()
			if j != h.column && suspected != h.suspected[j] {
				h.suspected[j] = suspected
				r.suspect(sim.now, j, suspected)
			}
		}
		r.tick(sim.now)
	})
	sim.events.Add(sim.now+serverDefaults().Timing.Tick, func() { sim.tick(h) })
}

// sendHeartbeats emulates the transport's heartbeats. They are not counted, because they are the same for all
// protocols.
func (sim *simulation) sendHeartbeats(h *host) {
	if h.replica == nil {
		return
	}
	for _, other := range sim.hosts {
		if other != h {
			sim.events.Add(sim.now+sim.links[h.column][other.column].delay, func() { other.lastHeardAt[h.column] = sim.now })
		}
	}
	sim.events.Add(sim.now+serverDefaults().Timing.Heartbeat, func() { sim.sendHeartbeats(h) })
}

// enqueue adds an input to the next turn of the replica.
func (sim *simulation) enqueue(h *host, do func(protocolReplica)) {
	h.inbox = append(h.inbox, do)
	if !h.turnScheduled {
		// All inputs that arrive at the same instant belong to the turn.
		h.turnScheduled = true
		sim.events.Add(sim.now, func() { sim.runTurn(h) })
	}
}

// runTurn processes all waiting inputs.
func (sim *simulation) runTurn(h *host) {
	if h.replica == nil {
		return
	}
	inputs := h.inbox
	h.inbox = nil
	for _, do := range inputs {
		do(h.replica)
	}
	sim.save(h, len(inputs))
}

// save saves the output of a turn. After the emulated delay, the messages are sent and the decisions executed.
func (sim *simulation) save(h *host, inputs int) {
	out, err := h.replica.save(sim.now)
	if err != nil {
		sim.err = fmt.Errorf("replica %d: %w", h.column+1, err)
		return
	}
	e := &sim.point.Emulation
	cost := time.Duration(inputs+len(out.messages)) * e.CPUPerMessage
	if out.mustSync {
		cost += e.SyncTime
		sim.meter.CountSync(sim.now, out.savedBytes)
	}
	if sim.point.Fault.SlowReplica == h.column+1 && inputs+len(out.messages) > 0 {
		cost += sim.point.Fault.SlowBy
	}
	if out.mustSync && e.SyncTime > 0 {
		out.messages = sim.sendEarly(h, out.messages, cost-e.SyncTime)
	}
	if e, ok := h.replica.(*epaxosReplica); ok && out.mustSync {
		e.node.NoteStall(sim.now, cost)
	}
	if cost == 0 {
		sim.sendAndExecute(h, out)
		return
	}
	sim.events.Add(sim.now+cost, func() {
		if h.replica != nil {
			sim.sendAndExecute(h, out)
		}
	})
}

// sendEarly schedules the messages that need not wait for the sync to leave after delay, and returns the others.
func (sim *simulation) sendEarly(h *host, messages []envelope, delay time.Duration) (rest []envelope) {
	var early []envelope
	rest = messages[:0]
	for _, m := range messages {
		if m.beforeSync {
			early = append(early, m)
		} else {
			rest = append(rest, m)
		}
	}
	if len(early) > 0 {
		sim.events.Add(sim.now+delay, func() {
			if h.replica != nil {
				sim.send(h.column, early)
			}
		})
	}
	return rest
}

// sendAndExecute ends a turn: it sends the messages, executes the decisions, and starts the next turn if there is work.
func (sim *simulation) sendAndExecute(h *host, out turnOutput) {
	sim.send(h.column, out.messages)
	answers, err := h.replica.execute(sim.now)
	if err != nil {
		sim.err = fmt.Errorf("replica %d: %w", h.column+1, err)
		return
	}
	for i := range answers {
		sim.load.handleAnswer(h.column, &answers[i])
	}
	switch {
	case h.replica.busy():
		sim.save(h, 0)
	case len(h.inbox) > 0:
		sim.events.Add(sim.now, func() { sim.runTurn(h) })
	default:
		h.turnScheduled = false
	}
}

// frameOverhead is the size of a frame header in bytes.
const frameOverhead = 6

// send combines the messages of a turn for one replica into one frame.
func (sim *simulation) send(from int, messages []envelope) {
	for to := range sim.hosts {
		var frame []any
		bytes, background := 0, true
		for i := range messages {
			if messages[i].to != to {
				continue
			}
			frame = append(frame, messages[i].message)
			bytes += messages[i].bytes
			background = background && messages[i].background
			if !messages[i].background {
				sim.meter.CountMessage(sim.now, from, to)
			}
		}
		if len(frame) == 0 {
			continue
		}
		if !background {
			sim.meter.CountFrame(sim.now, bytes+frameOverhead)
		}
		sim.transmit(from, to, frame)
	}
}

// transmit schedules the delivery of a frame after the link's delay, jitter and retransmissions. Frames on a link
// arrive in order.
func (sim *simulation) transmit(from, to int, frame []any) {
	l := &sim.links[from][to]
	e := &sim.point.Emulation
	extraDelay := time.Duration(l.rand.Float64() * e.JitterPercent / 100 * float64(l.delay))
	for l.rand.Float64()*100 < e.LossPercent {
		extraDelay += 2*l.delay + 2*l.delay/8 // the sender detects the loss after 9/8 of a round trip
	}
	l.lastArrivalAt = max(sim.now+l.delay+extraDelay, l.lastArrivalAt)
	sim.events.Add(l.lastArrivalAt, func() { sim.deliver(from, to, frame) })
}

func (sim *simulation) deliver(from, to int, frame []any) {
	h := sim.hosts[to]
	h.lastHeardAt[from] = sim.now
	if h.replica == nil {
		return
	}
	for _, message := range frame {
		sim.enqueue(h, func(r protocolReplica) { r.step(sim.now, from, message) })
	}
}

// crashSite stops the site that the point's Fault specifies.
func (sim *simulation) crashSite() {
	target := sim.point.Fault.CrashedReplica - 1
	if sim.point.Fault.CrashedReplica < 0 {
		target = sim.point.LeaderOrder()[0]
		for i, h := range sim.hosts {
			if h.replica != nil && h.replica.isLeader() {
				target = i
			}
		}
	}
	sim.meter.RecordCrash(target)
	sim.hosts[target].replica = nil
	sim.load.stopRegion(target)
}

// propose adds a request to the next turn of a host, and reports a refusal to the load.
func (sim *simulation) propose(h *host, id epaxos.ProposalID, request epaxos.Request, f epaxos.Footprint) {
	sim.enqueue(h, func(r protocolReplica) {
		if err := r.propose(sim.now, id, request, f); err != nil {
			sim.load.handleRefusal(id)
		}
	})
}
