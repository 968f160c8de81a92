package clients

import (
	"sync"
	"time"
)

// A client is cut off if it reaches no replica that has a quorum (rule L16 of docs/internals/protocol).

// watchIsolationTimeout is how long a watch waits while the client is cut off.
const watchIsolationTimeout = 5 * time.Second

// quorumTracker records since when the client is cut off. connPool.mu protects it.
type quorumTracker struct {
	lostAt        time.Time // zero while a replica with a quorum responds
	longLossLatch latch     // opens watchIsolationTimeout after lostAt, and is replaced when the quorum is back
}

func (q *quorumTracker) update(reachable bool, now time.Time) {
	switch {
	case reachable && !q.lostAt.IsZero():
		q.lostAt = (time.Time{})
		if q.longLossLatch.isOpen() {
			q.longLossLatch = newLatch()
		}
	case reachable:
	case q.lostAt.IsZero():
		q.lostAt = now
	case now.Sub(q.lostAt) >= watchIsolationTimeout:
		q.longLossLatch.open()
	}
}

// HasQuorum reports whether the client is connected to a voter that responds, and that has not lost its quorum. It
// sends no request and needs no rights, so it suits a health check. A replica reports a loss after five seconds.
func (c *Client) HasQuorum() bool { return c.pool.hasQuorum() }

func (p *connPool) hasQuorum() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.isClosed() && p.selector.anyVoterHasQuorum(time.Now())
}

// isFinalRefusal reports whether an operation must end because a replica without a quorum has refused it. The operation
// continues if an earlier copy may still take effect, since only a result can reveal the outcome. Unless it names its
// replica, it also continues until the client has been cut off for Policy.SuspectAfter, because the client may just be
// connecting to a replica that has a quorum.
func (c *Client) isFinalRefusal(f *Future, refusal *Error) bool {
	if refusal.Code != CodeIsolated || f.outcomeIfFailedIn(stateQueued) != NotApplied {
		return false
	}
	return f.request.Replica != 0 || c.pool.isCutOffFor(c.policy.SuspectAfter)
}

func (p *connPool) isCutOffFor(d time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.quorum.lostAt.IsZero() && time.Since(p.quorum.lostAt) >= d
}

// longQuorumLoss returns a channel that is closed when the client has been cut off for watchIsolationTimeout.
func (p *connPool) longQuorumLoss() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.quorum.longLossLatch.opened
}

// latch is a channel that is closed by the first call to open. Further calls do nothing.
type latch struct {
	opened chan struct{}
	once   *sync.Once
}

func newLatch() latch { return latch{opened: make(chan struct{}), once: new(sync.Once)} }

func (l latch) open() { l.once.Do(func() { close(l.opened) }) }

func (l latch) isOpen() bool {
	select {
	case <-l.opened:
		return true
	default:
		return false
	}
}
