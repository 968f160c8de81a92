package virtual

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/internal/events"
)

// These are the intervals of the emulated server. They should be equal to the defaults of the real one.
const (
	tickInterval = 20 * time.Millisecond
	pingInterval = 250 * time.Millisecond
	SuspectAfter = time.Second
)

// world is the state of one run.
type world struct {
	point  measure.Point
	now    time.Duration
	events events.Queue
	hosts  []*host
	links  [][]link
	load   *load
	meter  *measure.Meter
	err    error
}

// host is a replica with its emulated machine.
type host struct {
	column  int
	replica replica // nil after a crash
	working bool    // a turn is scheduled
	inbox   []func(replica)
	heard   []time.Duration
	doubted []bool
}

// link is one direction between two sites.
type link struct {
	rand *rand.Rand
	way  time.Duration
	last time.Duration // when the last frame arrives
}

func newWorld(p measure.Point) (*world, error) {
	if err := p.Validate(); err != nil {
		return nil, err
	}
	w := &world{point: p}
	w.meter = measure.NewMeter(&w.point)
	for i := range p.Replicas {
		row := make([]link, p.Replicas)
		for j := range row {
			row[j] = link{rand: measure.NewStream(p.StreamSeed(), measure.StreamLink, i<<8|j), way: p.Profile.OneWay(i, j)}
		}
		w.links = append(w.links, row)
		w.hosts = append(w.hosts, &host{
			column: i, heard: make([]time.Duration, p.Replicas), doubted: make([]bool, p.Replicas),
		})
	}
	var err error
	w.load, err = newLoad(w)
	return w, err
}

// RunPoint is the Runner for virtual time.
func RunPoint(ctx context.Context, p measure.Point) (measure.Result, error) {
	m, err := simulate(ctx, p)
	if err != nil {
		return measure.Result{}, err
	}
	return m.Result(), nil
}

// simulate executes a point.
func simulate(ctx context.Context, p measure.Point) (*measure.Meter, error) {
	w, err := newWorld(p)
	if err != nil {
		return nil, err
	}
	for i := range w.hosts {
		w.start(i)
	}
	w.load.begin()
	if p.Fault.Crash != 0 {
		w.events.Add(w.meter.CrashAt(), w.crashByPlan)
	}
	err = w.play(ctx, p.Warmup+p.Duration+measure.DrainTimeout, func() bool {
		return w.now >= p.Warmup+p.Duration && w.load.open == 0
	})
	w.meter.Finish()
	return w.meter, err
}

// play processes events until the given time, or until done returns true.
func (w *world) play(ctx context.Context, until time.Duration, done func() bool) error {
	for steps := 0; w.err == nil && !done(); steps++ {
		if steps%4096 == 0 && ctx.Err() != nil {
			return ctx.Err()
		}
		at, run := w.events.Next(until)
		if run == nil {
			break
		}
		w.now = at
		run()
	}
	return w.err
}

// start starts a replica.
func (w *world) start(i int) {
	h := w.hosts[i]
	var err error
	if h.replica, err = w.build(h); err != nil {
		w.err = fmt.Errorf("start replica %d: %w", i+1, err)
		return
	}
	w.events.Add(w.now+time.Duration(i)*tickInterval/time.Duration(w.point.Replicas), func() { w.tick(h) })
	w.ping(h)
}

func (w *world) build(h *host) (replica, error) {
	p := &w.point
	members := measure.NewMembership(p.Replicas)
	id := members.Voters[h.column]
	r := measure.NewStream(p.StreamSeed(), measure.StreamCore, 1<<8|h.column)
	if p.Protocol.Family == "epaxos" {
		members.F, members.E = p.Protocol.F, p.Protocol.E
		e, err := newEgalitarian(id, members, p.Tuning, r)
		if err != nil {
			return nil, err
		}
		e.sizes = func(component int) { w.meter.CountComponent(h.column, component) }
		return e, nil
	}
	config := p.PaxosConfig()
	config.ID, config.Membership, config.StartNumber, config.Rand = id, members, 1, r
	l, err := newLogged(config)
	if err != nil {
		return nil, err
	}
	l.core.Restored(w.now)
	return l, nil
}

// tick updates suspicions and the core's clock.
func (w *world) tick(h *host) {
	if h.replica == nil {
		return
	}
	w.input(h, func(r replica) {
		for j := range h.heard {
			doubt := w.now-h.heard[j] >= SuspectAfter
			if j != h.column && doubt != h.doubted[j] {
				h.doubted[j] = doubt
				r.suspect(w.now, j, doubt)
			}
		}
		r.tick(w.now)
	})
	w.events.Add(w.now+tickInterval, func() { w.tick(h) })
}

// ping emulates the transport's heartbeats. They are not counted, because they are the same for all protocols.
func (w *world) ping(h *host) {
	if h.replica == nil {
		return
	}
	for _, other := range w.hosts {
		if other != h {
			w.events.Add(w.now+w.links[h.column][other.column].way, func() { other.heard[h.column] = w.now })
		}
	}
	w.events.Add(w.now+pingInterval, func() { w.ping(h) })
}

// input adds an input to the next turn of the replica.
func (w *world) input(h *host, do func(replica)) {
	h.inbox = append(h.inbox, do)
	if !h.working {
		// All inputs that arrive at the same instant should be included in the turn.
		h.working = true
		w.events.Add(w.now, func() { w.turn(h) })
	}
}

// turn processes all waiting inputs.
func (w *world) turn(h *host) {
	if h.replica == nil {
		return
	}
	inputs := h.inbox
	h.inbox = nil
	for _, do := range inputs {
		do(h.replica)
	}
	w.flush(h, len(inputs))
}

// flush saves the output of a turn. After the emulated delay, the messages are sent and the decisions executed.
func (w *world) flush(h *host, inputs int) {
	out := h.replica.ready()
	e := &w.point.Emulation
	cost := time.Duration(inputs+len(out.messages)) * e.CPU
	if out.sync {
		cost += e.Sync
		w.meter.CountSync(w.now, h.column, out.bytes)
	}
	if w.point.Fault.Slow == h.column+1 && inputs+len(out.messages) > 0 {
		cost += w.point.Fault.SlowBy
	}
	if out.sync && e.Sync > 0 {
		out.messages = w.sendEarly(h, out.messages, cost-e.Sync)
	}
	if e, measures := h.replica.(*egalitarian); measures && out.sync {
		e.core.ReportStall(w.now, cost)
	}
	if cost == 0 {
		w.finish(h, out)
		return
	}
	w.events.Add(w.now+cost, func() {
		if h.replica != nil {
			w.finish(h, out)
		}
	})
}

// sendEarly sends the messages that do not have to wait for the sync after a delay, and returns the others.
func (w *world) sendEarly(h *host, messages []envelope, delay time.Duration) (rest []envelope) {
	var early []envelope
	rest = messages[:0]
	for _, m := range messages {
		if m.early {
			early = append(early, m)
		} else {
			rest = append(rest, m)
		}
	}
	if len(early) > 0 {
		w.events.Add(w.now+delay, func() {
			if h.replica != nil {
				w.send(h.column, early)
			}
		})
	}
	return rest
}

// finish sends and executes after the delay.
func (w *world) finish(h *host, out turn) {
	w.send(h.column, out.messages)
	answers, err := h.replica.execute(w.now)
	if err != nil {
		w.err = fmt.Errorf("replica %d: %w", h.column+1, err)
		return
	}
	for i := range answers {
		w.load.answered(h.column, &answers[i])
	}
	switch {
	case h.replica.busy():
		w.flush(h, 0)
	case len(h.inbox) > 0:
		w.events.Add(w.now, func() { w.turn(h) })
	default:
		h.working = false
	}
}

// frameOverhead is the size of a frame header in bytes.
const frameOverhead = 6

// send combines the messages of a turn for one replica into one frame.
func (w *world) send(from int, messages []envelope) {
	for to := range w.hosts {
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
				w.meter.CountMessage(w.now, from, to)
			}
		}
		if len(frame) == 0 {
			continue
		}
		if !background {
			w.meter.CountFrame(w.now, bytes+frameOverhead)
		}
		w.carry(from, to, frame)
	}
}

// carry delivers a frame. Frames on a link arrive in order.
func (w *world) carry(from, to int, frame []any) {
	l := &w.links[from][to]
	e := &w.point.Emulation
	late := time.Duration(l.rand.Float64() * e.Jitter / 100 * float64(l.way))
	for l.rand.Float64()*100 < e.Loss {
		late += 2*l.way + 2*l.way/8 // the sender detects the loss after 9/8 of a round trip
	}
	l.last = max(w.now+l.way+late, l.last)
	w.events.Add(l.last, func() { w.deliver(from, to, frame) })
}

func (w *world) deliver(from, to int, frame []any) {
	h := w.hosts[to]
	h.heard[from] = w.now
	if h.replica == nil {
		return
	}
	for _, message := range frame {
		w.input(h, func(r replica) { r.step(w.now, from, message) })
	}
}

// crashByPlan stops the site that the point's Fault specifies.
func (w *world) crashByPlan() {
	target := w.point.Fault.Crash - 1
	if w.point.Fault.Crash < 0 {
		target = w.point.Succession()[0]
		for i, h := range w.hosts {
			if h.replica != nil && h.replica.leads() {
				target = i
			}
		}
	}
	w.meter.RecordCrash(target)
	w.hosts[target].replica = nil
	w.load.stop(target)
}

// propose sends a request to the replica of its region.
func (w *world) propose(h *host, id epaxos.ProposalID, request epaxos.Request, f epaxos.Footprint) {
	w.input(h, func(r replica) {
		if err := r.propose(w.now, id, request, f); err != nil {
			w.load.refused(id)
		}
	})
}
