package clients

import (
	"context"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// assignRequestID gives an operation a request ID if it needs one. It returns false if no ID is available yet.
func (c *Client) assignRequestID(f *Future) bool {
	return !f.usesClientSession() || f.id.Load() != nil || c.session.assignID(f)
}

// enqueueWaiting queues an operation until the timer loop can route it.
func (c *Client) enqueueWaiting(f *Future) {
	c.mu.Lock()
	closed := c.closed
	if !closed {
		c.waitingOps = append(c.waitingOps, f)
	}
	c.mu.Unlock()
	switch {
	case closed:
		f.fail(CodeClosed, "the client was closed", ErrClosed)
	case f.isWatchPoll():
		c.wakeTimerLoop() // the timer loop sleeps longer while only watches are open
	}
}

// route passes an operation to a connection, or queues it until there is one.
func (c *Client) route(f *Future) {
	if !c.assignRequestID(f) {
		c.enqueueWaiting(f)
		return
	}
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		f.fail(CodeClosed, "the client was closed", ErrClosed)
		return
	}
	cn := c.pickConn(f, time.Now())
	if cn == nil && f.allLackSnapshot {
		c.mu.Unlock()
		c.failSnapshotRead(f)
		return
	}
	if denied := c.forbiddenErr; denied != nil && len(c.conns) == 0 {
		c.mu.Unlock()
		f.fail(CodeForbidden, denied.Detail)
		return
	}
	waits := false
	if cn == nil || !cn.enqueue(f) {
		c.waitingOps = append(c.waitingOps, f)
		waits = f.isWatchPoll()
	}
	c.mu.Unlock()
	if waits && c.timerIdle.Load() { // only wake an idle timer loop: it calls route itself, and would never sleep
		c.wakeTimerLoop()
	}
}

// pickConn returns the connection for an operation, or nil. mu must be held.
func (c *Client) pickConn(f *Future, now time.Time) *conn {
	switch {
	case f.request.Replica != 0:
		return c.connTo(f.request.Replica)
	case !f.request.Snapshot.IsZero():
		return c.connTo(c.selector.bestUntried(f.replicasLackingSnapshot, f.avoidReplica, now))
	case f.request.Consistency == Stale:
		if nearest := c.selector.nearest(f.avoidReplica, now); nearest != 0 {
			return c.connTo(nearest)
		}
	case f.avoidReplica != 0:
		if other := c.selector.alternative(f.avoidReplica, now); other != 0 {
			return c.connTo(other)
		}
	}
	return c.currentConn.Load()
}

func (c *Client) connTo(replica ReplicaID) *conn {
	for _, cn := range c.conns {
		if cn.hello.Replica == replica {
			return cn
		}
	}
	return nil
}

// reroute routes an operation that a connection has returned, to another replica if possible.
func (c *Client) reroute(f *Future, from ReplicaID) {
	f.avoidReplica = from
	c.route(f)
}

const (
	retryDelayMin = 10 * time.Millisecond
	retryDelayMax = time.Second
)

// handleResponse delivers a response. If a retry is safe and may help, the operation is retried instead.
func (c *Client) handleResponse(f *Future, response *wire.ClientResponse, clockError time.Duration) {
	c.mergeResponseToken(response.Token)
	if f.isThrottleable() {
		c.throttle.recordResponse(time.Now(), response.Code == wire.CodeOverloaded)
	}
	if response.Code == wire.CodeOK {
		f.succeed(Reply{
			Result: response.Result, Replica: response.Replica, Fast: response.FastPath, Home: response.Home,
			Local: response.Local, Age: ageOf(response.AgeMicros), clockError: clockError,
		})
		return
	}
	err := &Error{
		Code: Code(response.Code), Outcome: Outcome(response.Outcome), Retryable: response.Retryable,
		Replica: response.Replica, Request: f.RequestID(), Detail: response.Detail,
	}
	if err.Code == CodeSnapshotGone && f.request.ReadOnly {
		c.retrySnapshotRead(f, err)
		return
	}
	switch {
	case f.request.ReadOnly, f.kind == wire.RequestSession: // watches are ReadOnly
		if err.Outcome == Unknown {
			f.maybeApplied.Store(true) // the result of a repeated checkpoint is incomplete, see session.execute
		}
		if err.Code == CodeTooManyRecords && err.Request.Session == c.SessionID() {
			c.session.forceCheckpoint() // the request that we settle may be what keeps the records
		}
		err.Outcome = NotApplied
		err.Retryable = !err.Is(ErrInvalid) && err.Code != CodeHistory && err.Code != CodeForbidden
	case f.isIdempotent():
		c.classifyError(f, err)
	}
	if !err.Retryable || err.Outcome != NotApplied && !f.isIdempotent() {
		err.Retryable = err.Retryable && err.Outcome != Unknown
		f.finish(stateSent, Reply{}, err)
		return
	}
	// Only pollOtherReplicas names the replica of a poll, and it continues with the next one.
	if c.isFinalRefusal(f, err) || f.isWatchPoll() && f.request.Replica != 0 && c.isUnavailable(f.request.Replica) {
		f.finish(stateSent, Reply{}, err)
		return
	}
	if (err.Code == CodeUnavailable || err.Code == CodeInternal) && !f.isWatchPoll() {
		c.penalizeReplica(err.Replica)
	}
	c.retry(f, err)
}

// isUnavailable reports whether a replica is disconnected or silent, or has announced that it refuses requests.
func (c *Client) isUnavailable(replica ReplicaID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.selector.lookup(replica)
	return r == nil || c.selector.faultRank(r, time.Now()) > rankPenalized
}

// classifyError determines the outcome of the request from the outcome of one copy, and decides whether to send another
// copy.
func (c *Client) classifyError(f *Future, err *Error) {
	if err.Code == CodeSettled || err.Code == CodeRequestIDReused || err.Code == CodeOverBudget || err.Outcome == Applied {
		return
	}
	gone := err.Code == CodeSessionGone
	if err.Code == CodeTooManyRecords {
		// A replica also sends this for a session that has ended (rule O10), and only then do we replace ours.
		gone = err.Outcome == NotApplied && f.usesClientSession() && err.Request.Session != c.SessionID()
		if !gone {
			c.session.forceCheckpoint()
		}
	}
	if gone {
		c.session.markExpired(err.Request.Session)
		err.Outcome, err.Retryable = NotApplied, f.usesClientSession() // this copy had no effect
	}
	switch {
	case err.Outcome == Unknown && (err.Code == CodeInternal || err.Is(ErrOverloaded)):
		f.maybeApplied.Store(true)
		err.Retryable = true // another replica may accept it
	case err.Outcome == NotApplied && f.maybeApplied.Load():
		err.Outcome = Unknown // another copy may have taken effect
		err.Retryable = err.Retryable && !gone
	case gone && f.usesClientSession():
		f.id.Store(nil) // no copy has taken effect, so the retry gets an ID from the next session
	}
}

func ageOf(age uint64) time.Duration {
	if age > uint64(math.MaxInt64/time.Microsecond) {
		return -1
	}
	return time.Duration(age) * time.Microsecond
}

// retry queues a rejected operation with exponential backoff. The retry avoids the replica that has rejected it, except
// after the first "overloaded", since queues are drained quickly and the other replicas are farther away.
func (c *Client) retry(f *Future, refusal *Error) {
	if !f.state.CompareAndSwap(stateSent, stateQueued) {
		return
	}
	f.lastRefusal.Store(refusal)
	if refusal.Code == CodeOverloaded && f.isThrottleable() && c.throttle.shouldReject(time.Now(), rand.Float64()) {
		f.fail(CodeOverloaded, throttledDetail)
		return
	}
	f.attemptCount++
	f.avoidReplica = 0
	if refusal.Code != CodeOverloaded || f.attemptCount > 1 {
		f.avoidReplica = refusal.Replica
	}
	pause := min(retryDelayMin<<min(f.attemptCount-1, 16), retryDelayMax)
	f.retryAt = time.Now().Add(pause/2 + rand.N(pause/2))
	if f.deadline.Sub(f.retryAt) < pause/8 { // a retry this late would time out with an unknown outcome, so skip it
		f.retryAt = f.deadline.Add(pause)
	}
	c.enqueueWaiting(f)
}

const (
	// throttleBurst is the number of refusals that we always accept within a short time.
	throttleBurst = 8
	// throttleRatio is how many requests the replicas may refuse for each one that they serve. With a smaller share,
	// the client would need longer to notice that an overload has ended.
	throttleRatio = 0.5
	// throttleHalfLife is the time after which past responses count half as much.
	throttleHalfLife = 250 * time.Millisecond
)

// throttledDetail explains an error of the throttle.
const throttledDetail = "the replicas refuse most requests of this client, so it did not send this one: send less"

// throttle limits the requests that a client sends to overloaded replicas. Even a refused request costs a replica time.
// If the replicas refuse more than throttleRatio, the client rejects some requests locally. It sends slightly more
// requests than the replicas can serve, to notice when the overload is over.
//
// This is "client-side throttling" from Site Reliability Engineering, chapter 21.
type throttle struct {
	mu            sync.Mutex
	recentServed  float64 // recently served requests; see throttleHalfLife
	recentRefused float64 // requests recently refused by a replica or the client
	decayedAt     time.Time
}

// shouldReject decides whether to reject a request locally. A rejection counts as a refused request. chance is a random
// number between 0 and 1.
func (t *throttle) shouldReject(now time.Time, chance float64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.decay(now)
	excess := t.recentRefused - throttleBurst - throttleRatio*t.recentServed
	if excess <= chance*(t.recentServed+t.recentRefused) {
		return false
	}
	t.recentRefused++
	return true
}

// recordResponse counts a request as recently served, or as refused because of overload.
func (t *throttle) recordResponse(now time.Time, refused bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.decay(now)
	if refused {
		t.recentRefused++
	} else {
		t.recentServed++
	}
}

func (t *throttle) decay(now time.Time) {
	if times := now.Sub(t.decayedAt) / throttleHalfLife; times > 0 {
		t.recentServed *= math.Exp2(-float64(times))
		t.recentRefused *= math.Exp2(-float64(times))
		t.decayedAt = now
	}
}

// sleep waits for d, or until ctx ends.
func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
