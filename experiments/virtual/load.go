package virtual

import (
	"fmt"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/workload"
	"github.com/epaxos/epaxos/internal/wire"
)

// load contains the clients of a run. There is no delay between a client and the replica in its region.
type load struct {
	w       *world
	calls   map[epaxos.ProposalID]*call
	regions []*region // by column; nil for regions without clients
	next    epaxos.ProposalID
	open    int // measured requests that wait for their response
}

// region contains the clients of one site.
type region struct {
	column   int
	source   *workload.Source
	stopped  bool
	arrivals int
	begun    int
}

// call is a request in progress.
type call struct {
	measure.Call
	region *region
	client int
	host   int // column of the replica that it was sent to
	chosen bool
}

func newLoad(w *world) (*load, error) {
	l := &load{w: w, calls: map[epaxos.ProposalID]*call{}, regions: make([]*region, w.point.Replicas)}
	for _, column := range w.point.Regions() {
		if column < 0 || column >= w.point.Replicas {
			return nil, fmt.Errorf("region %d of %d", column+1, w.point.Replicas)
		}
		l.regions[column] = &region{column: column, source: w.point.Source(column)}
	}
	return l, nil
}

// begin starts the clients.
func (l *load) begin() {
	for _, r := range l.regions {
		switch {
		case r == nil:
		case l.w.point.Workload.Load.Clients > 0:
			for client := range l.w.point.Workload.Load.Clients {
				l.w.events.Add(r.source.StartDelay(), func() { l.request(r, client) })
			}
		default:
			l.arrive(r)
		}
	}
}

// arrive schedules the next request of an open loop.
func (l *load) arrive(r *region) {
	l.w.events.Add(l.w.now+r.source.NextInterval(), func() {
		if r.arrivals++; l.w.point.SendsArrival(l.w.now, r.column, r.arrivals) {
			l.request(r, r.begun)
		}
		if !r.stopped && l.w.now < l.end() {
			l.arrive(r)
		}
	})
}

func (l *load) end() time.Duration { return l.w.point.Warmup + l.w.point.Duration }

// request sends a request, unless the run is already over.
func (l *load) request(r *region, client int) {
	h := l.nearest(r.column)
	if r.stopped || l.w.now >= l.end() || h.replica == nil {
		return
	}
	l.next++
	r.begun++
	c := &call{Call: l.w.meter.Begin(l.w.now, r.column), region: r, client: client, host: h.column}
	l.calls[l.next] = c
	if c.Measured {
		l.open++
	}
	op := r.source.NextOp()
	payload := wire.AppendOp(nil, &op)
	footprint, err := kv.Machine{}.Footprint(payload)
	if err != nil {
		l.w.err = err
		return
	}
	// Clients use sessions by default. We omit their records, because they have no effect on latency.
	request := epaxos.Request{Session: epaxos.SessionID{1}, Number: uint64(l.next), Payload: payload}
	id := l.next
	l.travel(r.column, h.column, func() { l.w.propose(h, id, request, footprint) })
}

// nearest returns the replica that the clients of a region use. Like real clients, they leave a replica that reports to
// be slow if another one is clearly nearer.
func (l *load) nearest(region int) *host {
	best := l.w.hosts[region]
	e, reports := best.replica.(*egalitarian)
	if !reports {
		return best
	}
	least := e.core.Slowness(e.members.Voters[region]) * 7 / 10
	for _, h := range l.w.hosts {
		if trip := 2 * l.w.links[region][h.column].way; h.column != region && trip < least {
			best, least = h, trip
		}
	}
	return best
}

// travel calls arrive when a request or a response has reached its site.
func (l *load) travel(from, to int, arrive func()) {
	if from == to {
		arrive()
		return
	}
	l.w.events.Add(l.w.now+l.w.links[from][to].way, arrive)
}

// answered processes a result of the replica.
func (l *load) answered(column int, a *answer) {
	c := l.calls[a.proposal]
	if c == nil || c.host != column {
		return
	}
	if !c.chosen {
		c.chosen = true
		l.w.meter.RecordCommit(l.w.now, &c.Call, measure.Commit{Fast: a.fast, Deps: a.deps})
	}
	if !a.executed {
		return
	}
	delete(l.calls, a.proposal)
	l.travel(column, c.region.column, func() { l.finish(c) })
}

func (l *load) finish(c *call) {
	l.w.meter.RecordResponse(l.w.now, &c.Call)
	if c.Measured {
		l.open--
	}
	if l.w.point.Workload.Load.Clients > 0 {
		l.request(c.region, c.client)
	}
}

// refused handles a rejected request. In a closed loop, the client will try again after a delay.
func (l *load) refused(id epaxos.ProposalID) {
	c := l.calls[id]
	if c == nil {
		return
	}
	delete(l.calls, id)
	l.w.meter.RecordRefusal(&c.Call)
	if c.Measured {
		l.open--
	}
	if l.w.point.Workload.Load.Clients > 0 {
		l.w.events.Add(l.w.now+50*time.Millisecond, func() { l.request(c.region, c.client) })
	}
}

// stop ends the clients of a region when its replica crashes.
func (l *load) stop(column int) {
	r := l.regions[column]
	if r == nil {
		return
	}
	r.stopped = true
	for id := epaxos.ProposalID(1); id <= l.next; id++ {
		c := l.calls[id]
		if c == nil || c.region != r {
			continue
		}
		delete(l.calls, id)
		l.w.meter.Abandon(&c.Call)
		if c.Measured {
			l.open--
		}
	}
}
