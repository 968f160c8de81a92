package clients

import (
	"context"
	"math"
	"math/rand/v2"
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
	case f.isWatchPoll() && c.timerIdle.Load() && c.timerIdle.CompareAndSwap(true, false):
		c.wakeTimerLoop() // it sleeps longer while only watches are open
	}
}

// route passes an operation to a connection, or queues it until there is one.
func (c *Client) route(f *Future) {
	if !c.assignRequestID(f) {
		c.enqueueWaiting(f)
		return
	}
	switch ok, denied := c.pool.enqueue(f); {
	case ok:
	case f.allLackSnapshot:
		c.failSnapshotRead(f)
	case denied != nil:
		f.fail(CodeForbidden, denied.Detail)
	default:
		c.enqueueWaiting(f)
	}
}

// reroute routes an operation that a connection has returned, to another replica if possible.
func (f *Future) reroute(from ReplicaID) {
	f.avoidReplica = from
	f.client.route(f)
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
			omittedChecksum: response.OmittedChecksum,
		})
		return
	}
	err := &Error{
		Code: Code(response.Code), Outcome: Outcome(response.Outcome), Retryable: response.Retryable,
		Replica: response.Replica, Request: f.RequestID(), Detail: response.Detail,
	}
	if err.Code == CodeFailed { // all copies have this outcome
		err.Refusal = string(response.Result)
		f.finish(stateSent, Reply{}, err)
		return
	}
	if err.Code == CodeSnapshotGone && f.request.ReadOnly {
		c.retrySnapshotRead(f, err)
		return
	}
	switch {
	case f.request.ReadOnly, f.kind == wire.RequestSession: // watches are ReadOnly
		if err.Outcome == Unknown {
			// The result of a repeated checkpoint is incomplete, see session.executeMaintenanceOp.
			f.earlierCopyMayApply.Store(true)
		}
		if err.Code == CodeTooManyRecords && err.Request.Session == c.SessionID() {
			c.session.forceCheckpoint() // the request that we settle may be what keeps the records
		}
		err.Outcome = NotApplied
		isFinal := err.Code == CodeLineage || err.Code == CodeForbidden || err.Code == CodeWrongBackup
		err.Retryable = !err.Is(ErrInvalid) && !isFinal
	case f.isIdempotent():
		c.decideOutcomeAndRetry(f, err)
	}
	if !err.Retryable || err.Outcome != NotApplied && !f.isIdempotent() {
		err.Retryable = err.Retryable && err.Outcome != Unknown
		f.finish(stateSent, Reply{}, err)
		return
	}
	// A poll only names a replica if pollOtherReplicas has sent it. If that replica is unavailable, we do not retry, so
	// that pollOtherReplicas can ask the next one.
	pollsOneReplica := f.isWatchPoll() && f.request.Replica != 0
	if c.isFinalRefusal(f, err) || pollsOneReplica && c.pool.isUnavailable(f.request.Replica) {
		f.finish(stateSent, Reply{}, err)
		return
	}
	if (err.Code == CodeUnavailable || err.Code == CodeInternal) && !f.isWatchPoll() {
		c.pool.penalize(err.Replica)
	}
	c.retry(f, err)
}

// decideOutcomeAndRetry determines the outcome of the request from the outcome of one copy, and decides whether to send
// another copy.
func (c *Client) decideOutcomeAndRetry(f *Future, err *Error) {
	isNeverApplied := err.Code == CodeSettled || err.Code == CodeRequestIDReused || err.Code == CodeOverBudget
	if isNeverApplied || err.Outcome == Applied {
		return
	}
	gone := err.Code == CodeSessionGone
	if err.Code == CodeTooManyRecords {
		// A replica also sends this code for a session that has ended (rule O10). The write only gets a new request ID if we
		// have left its session already. Otherwise, a checkpoint makes room.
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
		f.earlierCopyMayApply.Store(true)
		err.Retryable = true // another replica may accept it
	case err.Outcome == NotApplied && f.earlierCopyMayApply.Load():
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
	f.retryCount++
	f.avoidReplica = 0
	if refusal.Code != CodeOverloaded || f.retryCount > 1 {
		f.avoidReplica = refusal.Replica
	}
	pause := min(retryDelayMin<<min(f.retryCount-1, 16), retryDelayMax)
	f.retryAt = time.Now().Add(pause/2 + rand.N(pause/2))
	if f.deadline.Sub(f.retryAt) < pause/8 { // a retry this late would time out with an unknown outcome, so skip it
		f.retryAt = f.deadline.Add(pause)
	}
	c.enqueueWaiting(f)
}

// sleep waits for d, or until ctx ends.
func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
