package virtual

import (
	"cmp"
	"fmt"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/workload"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

// load contains the clients of a run. There is no delay between a client and the replica in its region.
type load struct {
	sim        *simulation
	regions    []*region
	operations map[epaxos.ProposalID]operation // those without a response
	lastID     epaxos.ProposalID
	inFlight   int // measured requests that wait for their response
}

// region contains the clients of one site.
type region struct {
	column       int // of its site
	entry        int // the column of the replica that its clients use
	source       *workload.Source
	sessions     []*session // empty if the protocol needs none
	stopped      bool
	arrivalCount int
	writeCount   int
	calls        map[*measure.Call]struct{} // requests in progress
}

// operation was sent to a replica.
type operation struct {
	region     *region
	call       *measure.Call // nil for operations on sessions
	onResponse func(*host, *replica.Answer)
}

// refusalPause is how long a client of a closed loop waits after a refusal.
const refusalPause = 50 * time.Millisecond

func newLoad(sim *simulation) (*load, error) {
	l := &load{sim: sim, operations: map[epaxos.ProposalID]operation{}}
	for _, column := range sim.point.Regions() {
		if column < 0 || column >= len(sim.point.Profile.Sites) {
			return nil, fmt.Errorf("region %d of %d", column+1, len(sim.point.Profile.Sites))
		}
		l.regions = append(l.regions, &region{
			column: column, entry: sim.point.EntryReplica(column), source: sim.point.Source(column),
			calls: map[*measure.Call]struct{}{},
		})
	}
	return l, nil
}

// start starts the clients.
func (l *load) start() {
	for _, r := range l.regions {
		if l.sim.point.Workload.Load.IsOpen() {
			l.scheduleArrival(r)
		}
		for range l.sim.point.Workload.Load.ClientCount {
			l.sim.after(r.source.StartDelay(), func() { l.beginCall(r) })
		}
	}
}

// over reports whether the measured time has ended.
func (l *load) over() bool { return l.sim.loadTime() >= l.sim.point.Warmup+l.sim.point.Duration }

// done reports whether there is nothing left to measure.
func (l *load) done() bool { return l.over() && l.inFlight == 0 }

// scheduleArrival schedules the next request of an open loop.
func (l *load) scheduleArrival(r *region) {
	l.sim.after(r.source.NextInterval(), func() {
		r.arrivalCount++
		if l.sim.point.SendsArrival(l.sim.loadTime(), r.column, r.arrivalCount) {
			l.beginCall(r)
		}
		if !r.stopped && !l.over() {
			l.scheduleArrival(r)
		}
	})
}

// beginCall starts the next request of a region, unless the run is already over.
func (l *load) beginCall(r *region) {
	if r.stopped || l.over() {
		return
	}
	request := workload.NewRequest(r.source.NextOp(), l.sim.point.Workload.Update)
	c := new(l.sim.meter.Begin(l.sim.loadTime(), r.column, request.IsRead()))
	r.calls[c] = struct{}{}
	if c.Measured {
		l.inFlight++
	}
	l.continueCall(r, c, &request)
}

// continueCall sends the current operation of a request.
func (l *load) continueCall(r *region, c *measure.Call, request *workload.Request) {
	payload := wire.AppendOp(nil, &request.Op)
	footprint, err := kv.Machine{}.Footprint(payload)
	if err != nil {
		l.sim.err = err
		return
	}
	op := operation{region: r, call: c, onResponse: func(h *host, a *replica.Answer) {
		if a.Aborted || a.Unknown || a.Status != state.Executed {
			l.sim.meter.RecordRefusal(c)
			l.endCall(r, c, refusalPause)
			return
		}
		done, err := request.Advance(a.Result)
		l.sim.err = cmp.Or(l.sim.err, err)
		if !done {
			l.continueCall(r, c, request)
			return
		}
		path := l.sim.point.Protocol.PathOf(a.Led.Fast, a.Led.ID.Replica != replicaID(h.column))
		l.sim.meter.RecordResponse(l.sim.loadTime(), c, path)
		l.endCall(r, c, 0)
	}}
	switch {
	case footprint.ReadsOnly():
		l.send(op, func(n *replica.Node, id epaxos.ProposalID) error {
			read := replica.Request{Proposal: id, Payload: payload, Footprint: footprint, Consistency: wire.Linearizable}
			return n.Read(l.sim.now, read)
		})
	case len(r.sessions) == 0:
		l.propose(op, epaxos.Request{Payload: payload}, footprint)
	default:
		r.writeCount++
		r.sessions[r.writeCount%len(r.sessions)].write(op, payload, footprint)
	}
}

// endCall forgets a request. In a closed loop, its client begins the next one after a pause.
func (l *load) endCall(r *region, c *measure.Call, pause time.Duration) {
	delete(r.calls, c)
	if c.Measured {
		l.inFlight--
	}
	if !l.sim.point.Workload.Load.IsOpen() {
		l.sim.after(pause, func() { l.beginCall(r) })
	}
}

func (l *load) propose(op operation, request epaxos.Request, f epaxos.Footprint) {
	l.send(op, func(n *replica.Node, id epaxos.ProposalID) error {
		return n.Propose(l.sim.now, replica.Request{Proposal: id, Request: request, Footprint: f})
	})
}

// send calls submit in the next turn of the region's replica.
func (l *load) send(op operation, submit func(*replica.Node, epaxos.ProposalID) error) {
	l.lastID++
	id, h := l.lastID, l.selectHost(op.region)
	l.operations[id] = op
	l.afterLinkDelay(op.region.column, h.column, func() {
		h.enqueue(func() {
			if err := submit(h.node, id); err != nil {
				l.respond(h, replica.Answer{Proposal: id, Aborted: true, Cause: err})
			}
		})
	})
}

// selectHost returns the replica that the clients of a region use. Like real clients, they leave a replica that reports
// to be slow if another one is clearly nearer. Only replicas of EPaxos* report this.
func (l *load) selectHost(r *region) *host {
	best := l.sim.hosts[r.entry]
	if l.sim.point.Protocol.Family != "epaxos" {
		return best
	}
	roundTrip := func(h *host) time.Duration { return 2 * l.sim.point.Profile.OneWay(r.column, h.column) }
	least := (roundTrip(best) + best.node.Slowness(replicaID(r.entry))) * 7 / 10
	for _, h := range l.sim.hosts {
		isUsable := !h.crashed && h.node.Slowness(replicaID(h.column)) == 0
		if h.column != r.entry && roundTrip(h) < least && isUsable {
			best, least = h, roundTrip(h)
		}
	}
	return best
}

// afterLinkDelay calls arrive when a request or a response has reached its site.
func (l *load) afterLinkDelay(from, to int, arrive func()) {
	if from == to {
		arrive()
		return
	}
	l.sim.after(l.sim.point.Profile.OneWay(from, to), arrive)
}

// noteCommit records that the outcome of proposals is known to their replica. Clients in a site without one only learn
// it from the response.
func (l *load) noteCommit(ids []epaxos.ProposalID, commit measure.Commit) {
	for _, id := range ids {
		if op := l.operations[id]; op.call != nil && op.region.entry == op.region.column {
			op.call.NoteCommit(l.sim.loadTime(), commit)
		}
	}
}

// respond sends an answer to its client.
func (l *load) respond(h *host, a replica.Answer) {
	op, awaited := l.operations[a.Proposal]
	if !awaited {
		return
	}
	delete(l.operations, a.Proposal)
	l.afterLinkDelay(h.column, op.region.column, func() {
		if !op.region.stopped {
			op.onResponse(h, &a)
		}
	})
}

// stopRegion ends the clients of a region when its replica crashes.
func (l *load) stopRegion(column int) {
	for _, r := range l.regions {
		if r.column != column {
			continue
		}
		r.stopped = true
		for c := range r.calls { // the order does not matter, because this only counts
			l.sim.meter.Abandon(c)
			if c.Measured {
				l.inFlight--
			}
		}
	}
}
