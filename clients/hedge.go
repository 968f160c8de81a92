package clients

import (
	"slices"
	"sync"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// A replica is late if an operation takes much longer than usual, and the replica has not completed any other one that
// needs a quorum in that time. The client then sends new operations to another replica, and hedges the open ones: it
// sends a copy, and uses the first result (decision 0036). If the replica does complete other operations, the slow one
// is waiting for a conflicting command, and a copy would have to wait as well.

const (
	// hedgeFactor is the multiple of the typical response time from which an operation is late.
	hedgeFactor = 3
	// hedgeUnmeasured is used instead until the first response.
	hedgeUnmeasured = time.Second
	// A new client can send hedgeFree copies. It earns another one for every hedgeCost results, and saves up to
	// hedgeSaved of them.
	hedgeFree  = 32
	hedgeCost  = 10
	hedgeSaved = inFlightDefault
	// hedgeBytesMax excludes large requests, whose response time mainly depends on the bandwidth.
	hedgeBytesMax = 64 << 10
)

// hedging decides when a client sends copies, and how many. It is safe for concurrent use.
type hedging struct {
	mu      sync.Mutex
	typical time.Duration // smoothed response time of operations that need a quorum; 0 if unknown
	earned  int           // results that were not spent on copies; negative if free copies were used
}

// answered counts the response to an operation.
func (h *hedging) answered(f *Future, code wire.Code, took time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if code == wire.CodeOverloaded {
		h.earned = -hedgeFree * hedgeCost
	}
	if code != wire.CodeOK || !f.timed() {
		return
	}
	if !f.finished() { // the second result of an operation earns nothing
		h.earned = min(h.earned+1, hedgeSaved*hedgeCost)
	}
	switch {
	case h.typical == 0:
		h.typical = max(took, 1)
	case f.needsQuorum():
		h.typical += (took - h.typical) / 8
	}
}

// patience returns the time after which an operation is late.
func (h *hedging) patience(least time.Duration) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.typical == 0 {
		return max(least, hedgeUnmeasured)
	}
	return max(least, hedgeFactor*h.typical)
}

// spend reports whether the budget allows another copy, and counts it.
func (h *hedging) spend() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.earned+hedgeFree*hedgeCost < hedgeCost {
		return false
	}
	h.earned -= hedgeCost
	return true
}

// timed reports whether any healthy replica should complete the operation in about the usual time.
func (f *Future) timed() bool {
	r := &f.request
	return (f.kind == wire.RequestCommand || f.kind == wire.RequestRead || f.routine) &&
		r.Replica == 0 && r.Snapshot.IsZero() && len(r.Payload) <= hedgeBytesMax
}

// needsQuorum reports whether a result proves that the replica reaches a quorum.
func (f *Future) needsQuorum() bool {
	r := &f.request
	return f.kind == wire.RequestCommand ||
		f.kind == wire.RequestRead && r.Snapshot.IsZero() && r.Consistency != SessionConsistent && r.Consistency != Stale
}

// lateness returns how long the oldest operation has been waiting while the replica made no progress. It may return 0
// instead of a time below least.
func (s *session) lateness(now time.Time, least time.Duration) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	still := now.Sub(s.progress)
	if still < least {
		return 0
	}
	var oldest time.Duration
	for _, flights := range [...]map[uint64]flight{s.open, s.hedged} {
		for _, f := range flights {
			if f.timed() {
				oldest = max(oldest, now.Sub(f.sent))
			}
		}
	}
	return min(oldest, still)
}

// transferring reports whether a large request is in flight. On a slow link, the replica then seems to be stalled or
// isolated, but a copy of the request would only block the links of another one.
func (s *session) transferring() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.open {
		if len(f.request.Payload) > hedgeBytesMax {
			return true
		}
	}
	return false
}

// hedge returns the operations that should be sent to another replica: those that have not been sent yet, and those for
// which the budget allows a copy. There is at most one such copy of each operation.
func (s *session) hedge() []*Future {
	s.mu.Lock()
	defer s.mu.Unlock()
	var free []*Future
	s.queue = slices.DeleteFunc(s.queue, func(f *Future) bool {
		if f.timed() {
			free = append(free, f)
		}
		return f.timed()
	})
	for id, f := range s.open {
		if f.timed() && f.repeats() && f.copies.Load() == 1 && s.client.hedging.spend() && f.takeBack() {
			s.drop(id, f.Future)
			s.hedged[id] = f
			free = append(free, f.Future)
		}
	}
	return free
}

// checkLate avoids a replica while it is late.
func (c *Client) checkLate(s *session, w *watch, now time.Time) {
	patience := c.hedging.patience(c.policy.HedgeAfter)
	lateness := s.lateness(now, patience/2)
	doubted, late := lateness >= patience/2, lateness >= patience
	if !doubted && !w.doubted {
		return
	}
	c.mu.Lock()
	if !w.doubted {
		// This replica might be waiting for one that has crashed. We must not choose that one instead.
		for _, other := range c.sessions {
			other.startProbe()
		}
	}
	w.doubted = doubted
	c.selector.delay(s.hello.Replica, late)
	c.reselect(now)
	other := c.session(c.selector.standIn(now))
	c.mu.Unlock()
	if !late || other == nil {
		return
	}
	for _, f := range s.hedge() {
		if !other.enqueue(f) {
			c.rescue(f, s.hello.Replica)
		}
	}
}
