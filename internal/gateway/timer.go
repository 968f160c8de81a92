package gateway

import (
	"fmt"
	"time"

	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/wire"
)

const (
	// tickInterval is the resolution of deadlines.
	tickInterval = 10 * time.Millisecond
	// idleTickInterval is the interval at which the gateway looks for clients that do not read while no request is in
	// flight.
	idleTickInterval = 500 * time.Millisecond
	// deadlineGrace is the time after a deadline at which the gateway responds with "timeout, outcome unknown". The
	// proposer may know the outcome and respond just at the deadline.
	deadlineGrace = 20 * time.Millisecond
)

// timerLoop handles timeouts and disconnects clients that do not read. While no request is in flight, it rarely runs,
// because a hundred ticks per second would cause most of the load of an idle replica.
func (g *Gateway) timerLoop() {
	timer := time.NewTimer(tickInterval)
	defer timer.Stop()
	for {
		var now time.Time
		select {
		case <-g.stop:
			return
		case <-g.timerWake:
			timer.Reset(tickInterval)
			continue // nothing can be overdue yet
		case now = <-timer.C:
		}
		for _, c := range g.connList() {
			c.checkTimeouts(now)
		}
		g.timerIdle.Store(true) // before the check below: a new request is either counted there, or sees the flag
		if g.openRequestCount.Load() > 0 {
			g.timerIdle.Store(false)
			timer.Reset(tickInterval)
		} else {
			timer.Reset(idleTickInterval)
		}
	}
}

// wakeTimer makes an idle timerLoop tick soon, for a new request or for a connection that must be closed.
func (g *Gateway) wakeTimer() {
	if g.timerIdle.Load() && g.timerIdle.Swap(false) {
		select {
		case g.timerWake <- struct{}{}:
		default:
		}
	}
}

// checkTimeouts responds to overdue requests, and closes the connection if a write has exceeded WriteTimeout or
// closeReason is set. The gateway's timer calls it at every tick.
func (c *conn) checkTimeouts(now time.Time) {
	c.mu.Lock()
	timedOut := false
	if !c.earliestDeadline.IsZero() && !now.Before(c.earliestDeadline.Add(deadlineGrace)) {
		timedOut = c.expireRequests(now)
	}
	if !c.writeStartedAt.IsZero() && now.Sub(c.writeStartedAt) > c.gateway.config.WriteTimeout {
		c.scheduleClose(clientproto.CloseClientNotReading,
			fmt.Errorf("the client has not read anything for %v", now.Sub(c.writeStartedAt)))
	}
	reason := c.closeReason
	c.mu.Unlock()
	if timedOut {
		c.wakeWriter()
	}
	if reason != nil {
		c.close(reason)
	}
}

// expireRequests responds to the requests that have passed their deadline and updates earliestDeadline. It reports
// whether there were any. mu must be held.
func (c *conn) expireRequests(now time.Time) bool {
	response := wire.ClientResponse{
		Code: wire.CodeTimeout, Outcome: wire.OutcomeUnknown,
		Detail: "the deadline passed while the request was in flight",
	}
	some := false
	c.earliestDeadline = time.Time{}
	for id, r := range c.openRequests {
		switch {
		case !now.Before(r.deadline.Add(deadlineGrace)):
			c.detachRequest(r)
			c.enqueueResponse(id, response)
			some = true
		case c.earliestDeadline.IsZero() || r.deadline.Before(c.earliestDeadline):
			c.earliestDeadline = r.deadline
		}
	}
	c.shrinkOpenRequests()
	return some
}
