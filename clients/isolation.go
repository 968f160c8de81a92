package clients

import "time"

// A client is cut off if it reaches no replica that has a quorum (rule L16 of docs/protocol.md).

// watchPatience is how long a watch waits while the client is cut off.
const watchPatience = 5 * time.Second

// quorumTracker records since when the client is cut off. Client.mu protects it.
type quorumTracker struct {
	lostAt time.Time // zero while a replica with a quorum responds
	lost   latch     // opens watchPatience after lostAt, and is replaced when the quorum is back
}

func (q *quorumTracker) update(reachable bool, now time.Time) {
	switch {
	case reachable && !q.lostAt.IsZero():
		if q.lostAt = (time.Time{}); q.lost.isOpen() {
			q.lost = newLatch()
		}
	case reachable:
	case q.lostAt.IsZero():
		q.lostAt = now
	case now.Sub(q.lostAt) >= watchPatience:
		q.lost.open()
	}
}

// HasQuorum reports whether the client is connected to a voter that responds, and that has not lost its quorum. It
// sends no request and needs no rights, so it suits a health check. A replica reports a loss after five seconds.
func (c *Client) HasQuorum() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.closed && c.selector.reachesQuorum(time.Now())
}

// quorumLost returns a channel that is closed when the client has been cut off for watchPatience.
func (c *Client) quorumLost() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.quorum.lost.opened
}

// isFinalRefusal reports whether an operation must end because an isolated replica has refused it. The operation
// continues if an earlier copy may still take effect, since only a result can reveal the outcome. Unless it names its
// replica, it also continues until the client has been cut off for Policy.SuspectAfter, because the client may just be
// connecting to a replica that has a quorum.
func (c *Client) isFinalRefusal(f *Future, refusal *Error) bool {
	if refusal.Code != CodeIsolated || f.outcome(stateQueued) != NotApplied {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return f.request.Replica != 0 || !c.quorum.lostAt.IsZero() && time.Since(c.quorum.lostAt) >= c.policy.SuspectAfter
}
