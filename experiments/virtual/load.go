package virtual

import (
	"encoding/binary"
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
	sim      *simulation
	calls    map[epaxos.ProposalID]*call
	regions  []*region // indexed by column; nil for regions without clients
	lastID   epaxos.ProposalID
	inFlight int // measured requests that wait for their response
}

// region contains the clients of one site.
type region struct {
	column       int
	source       *workload.Source
	stopped      bool
	arrivalCount int
	session      epaxos.SessionID
	sentCount    uint64 // number of requests
}

// call is a request in progress.
type call struct {
	measure.Call
	region     *region
	hostColumn int // column of the replica that it was sent to
	committed  bool
}

func newLoad(sim *simulation) (*load, error) {
	l := &load{sim: sim, calls: map[epaxos.ProposalID]*call{}, regions: make([]*region, sim.point.ReplicaCount)}
	for _, column := range sim.point.Regions() {
		if column < 0 || column >= sim.point.ReplicaCount {
			return nil, fmt.Errorf("region %d of %d", column+1, sim.point.ReplicaCount)
		}
		l.regions[column] = &region{column: column, source: sim.point.Source(column)}
	}
	return l, nil
}

// start starts the clients.
func (l *load) start() {
	for _, r := range l.regions {
		switch {
		case r == nil:
		case l.sim.point.Workload.Load.ClientCount > 0:
			for range l.sim.point.Workload.Load.ClientCount {
				l.sim.events.Add(r.source.StartDelay(), func() { l.sendRequest(r) })
			}
		default:
			l.scheduleArrival(r)
		}
	}
}

// scheduleArrival schedules the next request of an open loop.
func (l *load) scheduleArrival(r *region) {
	l.sim.events.Add(l.sim.now+r.source.NextInterval(), func() {
		if r.arrivalCount++; l.sim.point.SendsArrival(l.sim.now, r.column, r.arrivalCount) {
			l.sendRequest(r)
		}
		if !r.stopped && l.sim.now < l.endsAt() {
			l.scheduleArrival(r)
		}
	})
}

func (l *load) endsAt() time.Duration { return l.sim.point.Warmup + l.sim.point.Duration }

// sendRequest sends a request, unless the run is already over.
func (l *load) sendRequest(r *region) {
	h := l.selectHost(r.column)
	if r.stopped || l.sim.now >= l.endsAt() || h.replica == nil {
		return
	}
	l.lastID++
	c := &call{Call: l.sim.meter.Begin(l.sim.now, r.column), region: r, hostColumn: h.column}
	l.calls[l.lastID] = c
	if c.Measured {
		l.inFlight++
	}
	op := r.source.NextOp()
	payload := wire.AppendOp(nil, &op)
	footprint, err := kv.Machine{}.Footprint(payload)
	if err != nil {
		l.sim.err = err
		return
	}
	request := l.newRequest(r, payload)
	id := l.lastID
	l.afterLinkDelay(r.column, h.column, func() { l.sim.propose(h, id, request, footprint) })
}

// newRequest assigns a request ID, as clients do by default. A session only accepts wire.SessionWindow numbers until
// its client makes a checkpoint. To avoid checkpoints, a region gets a new session when it has used up these numbers.
func (l *load) newRequest(r *region, payload []byte) epaxos.Request {
	number := r.sentCount%wire.SessionWindow + 1
	r.sentCount++
	if number == 1 {
		binary.BigEndian.PutUint64(r.session[8:], uint64(l.lastID))
		for _, e := range l.sim.nodes {
			e.installSession(r.session)
		}
	}
	return epaxos.Request{Session: r.session, Number: number, Payload: payload}
}

// selectHost returns the replica that the clients of a region use. Like real clients, they leave a replica that reports
// to be slow if another one is clearly nearer.
func (l *load) selectHost(region int) *host {
	best := l.sim.hosts[region]
	e, ok := best.replica.(*epaxosReplica)
	if !ok {
		return best
	}
	least := e.node.Slowness(e.id) * 7 / 10
	for _, h := range l.sim.hosts {
		if roundTrip := 2 * l.sim.links[region][h.column].delay; h.column != region && roundTrip < least {
			best, least = h, roundTrip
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
	l.sim.events.Add(l.sim.now+l.sim.links[from][to].delay, arrive)
}

// handleAnswer records the commit of a request at the first answer of its replica. Once the request is executed, it
// sends the response to the client.
func (l *load) handleAnswer(column int, a *answer) {
	c := l.calls[a.proposal]
	if c == nil || c.hostColumn != column {
		return
	}
	if !c.committed {
		c.committed = true
		l.sim.meter.RecordCommit(l.sim.now, &c.Call, measure.Commit{Fast: a.fast, UnexecutedDepCount: a.unexecutedDepCount})
	}
	if !a.executed {
		return
	}
	delete(l.calls, a.proposal)
	l.afterLinkDelay(column, c.region.column, func() { l.finishCall(c) })
}

func (l *load) finishCall(c *call) {
	l.sim.meter.RecordResponse(l.sim.now, &c.Call)
	if c.Measured {
		l.inFlight--
	}
	if l.sim.point.Workload.Load.ClientCount > 0 {
		l.sendRequest(c.region)
	}
}

// handleRefusal handles a rejected request. In a closed loop, the client tries again after a delay.
func (l *load) handleRefusal(id epaxos.ProposalID) {
	c := l.calls[id]
	if c == nil {
		return
	}
	delete(l.calls, id)
	l.sim.meter.RecordRefusal(&c.Call)
	if c.Measured {
		l.inFlight--
	}
	if l.sim.point.Workload.Load.ClientCount > 0 {
		l.sim.events.Add(l.sim.now+50*time.Millisecond, func() { l.sendRequest(c.region) })
	}
}

// stopRegion ends the clients of a region when its replica crashes.
func (l *load) stopRegion(column int) {
	r := l.regions[column]
	if r == nil {
		return
	}
	r.stopped = true
	for id := epaxos.ProposalID(1); id <= l.lastID; id++ {
		c := l.calls[id]
		if c == nil || c.region != r {
			continue
		}
		delete(l.calls, id)
		l.sim.meter.Abandon(&c.Call)
		if c.Measured {
			l.inFlight--
		}
	}
}
