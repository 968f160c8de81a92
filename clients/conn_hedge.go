package clients

import (
	"slices"
	"sync"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// A replica is late if an operation takes much longer than usual, and the replica has not completed any other one that
// needs a quorum in that time. The client then sends new operations to another replica, and hedges the open ones: it
// sends a copy, and uses the first result (decision "Hedged requests"). If the replica does complete other operations,
// the slow one is waiting for a conflicting command, and a copy would have to wait as well.

const (
	// hedgeLatencyFactor is the multiple of the typical response time from which an operation is late.
	hedgeLatencyFactor = 3
	// hedgeDelayInitial is the time after which an operation is late as long as the typical response time is unknown.
	hedgeDelayInitial = time.Second
	// A new client can send hedgeBurstInitial copies. It earns another one for every resultsPerHedge results, and saves up
	// to hedgeBurstMax of them.
	hedgeBurstInitial = 32
	resultsPerHedge   = 10
	hedgeBurstMax     = inFlightDefault
)

// hedger decides when a client sends copies, and how many. It is safe for concurrent use.
type hedger struct {
	mu             sync.Mutex
	typicalLatency time.Duration // smoothed response time of operations that need a quorum; 0 if unknown
	// hedgeCredit grows by 1 with each result, and a copy costs resultsPerHedge. It is negative while the client uses the
	// hedgeBurstInitial copies that it starts with.
	hedgeCredit int
}

// recordResponse updates the typical response time and the budget for copies. CodeOverloaded empties the budget.
func (h *hedger) recordResponse(f *Future, response *wire.ClientResponse, took time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if response.Code == wire.CodeOverloaded {
		h.hedgeCredit = -hedgeBurstInitial * resultsPerHedge
	}
	if response.Code != wire.CodeOK || !f.isHedgeable() {
		return
	}
	if !f.finished() { // if both copies of an operation succeed, only the first one earns credit
		h.hedgeCredit = min(h.hedgeCredit+1, hedgeBurstMax*resultsPerHedge)
	}
	switch {
	case response.Local: // it says nothing about the time of a write, not even as a first estimate
	case h.typicalLatency == 0:
		h.typicalLatency = max(took, 1)
	case f.provesQuorum(response):
		h.typicalLatency += (took - h.typicalLatency) / 8
	}
}

// lateAfter returns the time after which an operation is late.
func (h *hedger) lateAfter(minimum time.Duration) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.typicalLatency == 0 {
		return max(minimum, hedgeDelayInitial)
	}
	return max(minimum, hedgeLatencyFactor*h.typicalLatency)
}

// trySpend reports whether the budget allows another copy, and counts it.
func (h *hedger) trySpend() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.hedgeCredit+hedgeBurstInitial*resultsPerHedge < resultsPerHedge {
		return false
	}
	h.hedgeCredit -= resultsPerHedge
	return true
}

// isHedgeable reports whether a copy of the operation may help if it is late. This requires that every healthy replica
// can serve it, and in about the usual time.
func (f *Future) isHedgeable() bool {
	r := &f.request
	isOrdinary := f.kind == wire.RequestCommand || f.kind == wire.RequestRead || f.maintainsSession
	suitsAnyReplica := r.Replica == 0 && r.Snapshot.IsZero()
	return isOrdinary && suitsAnyReplica && len(r.Payload) <= hedgeBytesMax
}

// provesQuorum reports whether a successful response proves that the replica reaches a quorum.
func (f *Future) provesQuorum(response *wire.ClientResponse) bool {
	if response.Local {
		return false
	}
	r := &f.request
	isLinearizable := r.Snapshot.IsZero() && r.Consistency != SessionConsistent && r.Consistency != Stale
	return f.kind == wire.RequestCommand || f.kind == wire.RequestRead && isLinearizable
}

// waitWithoutProgress returns how long the oldest operation has been waiting while the replica made no progress. It may
// return 0 instead of a time below minimum.
func (cn *conn) waitWithoutProgress(now time.Time, minimum time.Duration) time.Duration {
	cn.mu.Lock()
	defer cn.mu.Unlock()
	sinceProgress := now.Sub(cn.lastQuorumResultAt)
	if sinceProgress < minimum {
		return 0
	}
	var oldest time.Duration
	for _, flights := range [...]map[uint64]attempt{cn.inFlight, cn.hedgedAttempts} {
		for _, f := range flights {
			if f.isHedgeable() {
				oldest = max(oldest, now.Sub(f.sentAt))
			}
		}
	}
	return min(oldest, sinceProgress)
}

// hasLargeRequest reports whether a request of more than hedgeBytesMax is in flight. On a slow link, such a request
// makes the replica seem stalled or isolated. A copy would not help, because it would block the links of the other
// replica in the same way.
func (cn *conn) hasLargeRequest() bool {
	cn.mu.Lock()
	defer cn.mu.Unlock()
	for _, f := range cn.inFlight {
		if len(f.request.Payload) > hedgeBytesMax {
			return true
		}
	}
	return false
}

// takeHedgeable removes and returns the operations to send to another replica: those that have not been sent yet, and
// those for which the budget allows a copy. There is at most one such copy of each operation.
func (cn *conn) takeHedgeable(hedger *hedger) []*Future {
	cn.mu.Lock()
	defer cn.mu.Unlock()
	var movable []*Future
	cn.queue = slices.DeleteFunc(cn.queue, func(f *Future) bool {
		if f.isHedgeable() {
			movable = append(movable, f)
		}
		return f.isHedgeable()
	})
	for id, f := range cn.inFlight {
		mayBeCopied := f.isHedgeable() && f.isIdempotent() && f.copiesSent.Load() == 1
		if mayBeCopied && hedger.trySpend() && f.requeue() {
			cn.removeInFlight(id, f.Future)
			cn.hedgedAttempts[id] = f
			movable = append(movable, f.Future)
		}
	}
	return movable
}

// hedgeIfLate checks whether the replica of cn is late. If so, it directs new operations and copies of the open ones to
// the fallback replica.
func (p *connPool) hedgeIfLate(cn *conn, hedger *hedger, now time.Time) {
	health := &cn.health
	timeout := hedger.lateAfter(p.policy.HedgeAfter)
	lateness := cn.waitWithoutProgress(now, timeout/2)
	almostLate, late := lateness >= timeout/2, lateness >= timeout
	if !almostLate && !health.hasProbedBeforeHedge {
		return
	}
	p.mu.Lock()
	if !health.hasProbedBeforeHedge {
		// Probe all replicas now: this one may be waiting for a crashed replica, which must not become the fallback.
		for _, other := range p.conns {
			other.startProbe()
		}
	}
	health.hasProbedBeforeHedge = almostLate
	p.selector.setLate(cn.firstHello.Replica, late)
	p.reselect(now)
	other := p.connTo(p.selector.bestResponsiveVoter(now))
	p.mu.Unlock()
	if !late || other == nil {
		return
	}
	for _, f := range cn.takeHedgeable(hedger) {
		if !other.enqueue(f) {
			f.reroute(cn.firstHello.Replica)
		}
	}
}
