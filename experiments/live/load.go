package live

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/workload"
	"github.com/epaxos/epaxos/internal/wire"
)

// region contains the clients of one site. The mutex of run protects it.
type region struct {
	column  int
	source  *workload.Source
	stopped bool
	waiting map[string][]*call          // sent but not received by the replica, by payload
	calls   map[epaxos.ProposalID]*call // received by the replica
}

// call is a request in progress.
type call struct {
	measure.Call
	payload  []byte
	proposal epaxos.ProposalID // 0 until the replica has received the request
	chosen   bool
	ended    bool
}

// errorPause avoids that clients retry in a tight loop.
const errorPause = 50 * time.Millisecond

func newRegion(p *measure.Point, column int) *region {
	return &region{
		column: column, source: p.Source(column), waiting: map[string][]*call{}, calls: map[epaxos.ProposalID]*call{},
	}
}

// load starts the clients. They stop at the end of the measured time, or when stop is called. Requests in progress
// continue until the clients are closed.
func (r *run) load(ctx context.Context) (loads *sync.WaitGroup, stop func()) {
	ctx, stop = context.WithCancel(ctx)
	loads = &sync.WaitGroup{}
	for i, g := range r.regions {
		if g == nil {
			continue
		}
		if n := r.point.Workload.Load.Clients; n > 0 {
			for range n {
				delay := g.source.StartDelay()
				loads.Go(func() { r.loop(ctx, g, r.clients[i], delay) })
			}
			continue
		}
		loads.Go(func() { r.arrivals(ctx, g, r.clients[i]) })
	}
	return loads, stop
}

// arrivals is an open loop. Latency is measured from the scheduled time of a request, even if it is sent later.
func (r *run) arrivals(ctx context.Context, g *region, client *clients.Client) {
	for at, number := g.source.NextInterval(), 1; ; at, number = at+g.source.NextInterval(), number+1 {
		if !r.point.SendsArrival(at, g.column, number) {
			continue
		}
		if !r.pause(ctx, at) {
			return
		}
		c := r.begin(g, at)
		if c == nil {
			return
		}
		client.Raw().Start(context.Background(), clients.Request{
			Payload: c.payload, Done: func(reply clients.Reply, err error) { r.end(g, c, reply, err) },
		})
	}
}

// loop is one client of a closed loop.
func (r *run) loop(ctx context.Context, g *region, client *clients.Client, delay time.Duration) {
	for at := delay; r.pause(ctx, at); at = r.now() {
		c := r.begin(g, r.now())
		if c == nil {
			return
		}
		reply, err := client.Raw().Start(context.Background(), clients.Request{Payload: c.payload}).Wait()
		r.end(g, c, reply, err)
		if err != nil && !r.pause(ctx, r.now()+errorPause) {
			return
		}
	}
}

// pause waits until the given time. It returns false if the clients should stop.
func (r *run) pause(ctx context.Context, until time.Duration) bool {
	wait := until - r.now()
	if wait <= 0 {
		return ctx.Err() == nil
	}
	select {
	case <-time.After(wait):
		return true
	case <-ctx.Done():
		return false
	}
}

// begin creates the next request of a region, whose latency is measured from at. It returns nil if the run is over.
func (r *run) begin(g *region, at time.Duration) *call {
	r.mu.Lock()
	defer r.mu.Unlock()
	if g.stopped || at >= r.point.Warmup+r.point.Duration {
		return nil
	}
	op := g.source.NextOp()
	c := &call{Call: r.meter.Begin(at, g.column), payload: wire.AppendOp(nil, &op)}
	if c.Measured {
		r.open++
	}
	g.waiting[string(c.payload)] = append(g.waiting[string(c.payload)], c)
	return c
}

// end records the result of a request.
func (r *run) end(g *region, c *call, reply clients.Reply, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.now()
	if c.ended || r.over {
		return
	}
	c.ended = true
	if c.Measured {
		r.open--
	}
	if c.proposal == 0 {
		g.unlist(c)
	} else {
		delete(g.calls, c.proposal)
	}
	switch {
	case err == nil:
		if !c.chosen { // another replica has led it
			r.meter.RecordCommit(now, &c.Call, measure.Commit{Fast: reply.Fast})
		}
		r.meter.RecordResponse(now, &c.Call)
	case errors.Is(err, clients.ErrOverloaded):
		r.meter.RecordRefusal(&c.Call)
	default: // it counts as unanswered
	}
}

// unlist removes a request that the replica has not received.
func (g *region) unlist(c *call) {
	key := string(c.payload)
	queue := g.waiting[key]
	for i := range queue {
		if queue[i] == c {
			queue = append(queue[:i:i], queue[i+1:]...)
			break
		}
	}
	g.waiting[key] = queue
	if len(queue) == 0 {
		delete(g.waiting, key)
	}
}

// proposed finds the request for a proposal. If there are several requests with the same payload, it doesn't matter
// which one we choose.
func (r *run) proposed(column int, id epaxos.ProposalID, payload []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	g := r.region(column)
	if g == nil {
		return
	}
	queue := g.waiting[string(payload)]
	if len(queue) == 0 {
		return
	}
	c := queue[0]
	g.unlist(c)
	c.proposal = id
	g.calls[id] = c
}

// chosen records that the outcome of proposals is now known to their replica.
func (r *run) chosen(column int, ids []epaxos.ProposalID, how measure.Commit) {
	r.mu.Lock()
	defer r.mu.Unlock()
	g := r.region(column)
	if g == nil {
		return
	}
	now := r.now()
	for _, id := range ids {
		if c := g.calls[id]; c != nil {
			c.chosen = true
			r.meter.RecordCommit(now, &c.Call, how)
		}
	}
}

// region returns nil before the load starts, and for sites without clients.
func (r *run) region(column int) *region {
	if r.regions == nil {
		return nil
	}
	return r.regions[column]
}

// stopRegion ends the clients of a region and discards their requests. The mutex must be held.
func (r *run) stopRegion(column int) {
	g := r.regions[column]
	if g == nil {
		return
	}
	g.stopped = true
	forget := func(c *call) {
		c.ended = true
		r.meter.Abandon(&c.Call)
		if c.Measured {
			r.open--
		}
	}
	for _, c := range g.calls {
		forget(c)
	}
	for _, queue := range g.waiting {
		for _, c := range queue {
			forget(c)
		}
	}
	clear(g.calls)
	clear(g.waiting)
}

// message counts a message between two replicas.
func (r *run) message(from, to int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.regions != nil {
		r.meter.CountMessage(r.now(), from, to)
	}
}

// component records that a replica executed several instances together.
func (r *run) component(column, size int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.meter.CountComponent(column, size)
}
