package clients

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// Request is an operation on the replicated state machine.
type Request struct {
	// Payload is passed to the state machine unchanged. It must not be modified after Start, not even when the operation
	// has ended, because it may still be in the process of being sent.
	Payload []byte
	// ReadOnly declares that the payload does not change anything. This allows the client to send it several times.
	ReadOnly bool
	// Consistency applies to requests that only read. The default is Linearizable.
	Consistency Consistency
	// Token is a state that a SessionConsistent read must include, in addition to what this client has seen.
	Token ReadToken
	// Snapshot selects the snapshot for a read-only request. If it is set, Consistency is ignored. See
	// Client.CreateSnapshot.
	Snapshot SnapshotID
	// ID identifies a write in a session that the caller manages, see Raw.OpenSession. It must never be used for
	// another request. If it is zero, the client's own session assigns an ID.
	ID RequestID
	// If Replica is not 0, the operation is only sent to this replica.
	Replica ReplicaID
	// Done, if set, is called once with the result that Wait would return. Since it is called on a goroutine of the
	// client and delays later responses, it must not block or call Start.
	Done func(Reply, error)
	// Operation and Key describe the request in its Report. They are optional, and are not sent.
	Operation, Key string

	tooLargeErr error // set instead of Payload for an operation that exceeds a limit

	backupChecksum uint64 // see wire.ClientRequest.BackupChecksum
	staleBackup    uint64 // see wire.RequestStaleBackupPart
}

// Reply is the response of the state machine.
type Reply struct {
	Result  []byte    // owned by the caller
	Replica ReplicaID // the replica that responded
	Fast    bool      // whether the command was committed on the fast path
	Local   bool      // whether Replica is a local reader and has served this linearizable read by itself
	Home    ReplicaID // the replica that led the command for Replica because its key is contended; usually 0
	// Age is set for stale reads. The result includes every write that was acknowledged more than Age ago. It is negative
	// if the replica cannot determine it.
	Age time.Duration

	clockError time.Duration // how far the clock of this process is ahead of the agreed time; usually 0

	omittedChecksum uint64 // see wire.ClientResponse.OmittedChecksum
}

// These are the states of an operation. The goroutine that moves it to stateFinished delivers the result. This can be
// the connection's read loop, the timer loop at the deadline, or the caller when its context ends.
//
//	queued ⇄ sent
//	   ↘     ↙
//	  finished
const (
	stateQueued   uint32 = iota // not sent, or taken back
	stateSent                   // written to a stream, so it may take effect
	stateFinished               // reply and err are final
)

// Future is an operation in flight. It is safe for concurrent use.
type Future struct {
	client           *Client
	ctx              context.Context
	request          Request
	kind             wire.RequestKind
	maintainsSession bool // whether it is a keep-alive or a checkpoint
	// isMembershipChange is set for a membership change. Since a change names its epoch, at most one copy takes effect
	// (rule M1).
	isMembershipChange bool
	deadline           time.Time
	id                 atomic.Pointer[RequestID] // the request ID; nil if there is none

	// earlierCopyMayApply is set if an earlier copy was sent that may have taken effect.
	earlierCopyMayApply atomic.Bool

	state       atomic.Uint32
	lastReplica atomic.Uint32 // the replica that it was last sent to
	ready       chan struct{} // closed when finished; nil if Request.Done is set
	reply       Reply
	err         *Error // why the operation failed, or nil; set when it finishes

	batch               *Batch // the batch it belongs to, or nil
	reportEndToObserver func() // notifies the observer of the end; may be nil
	copiesSent          atomic.Int32

	// These fields are used for retries, and only by the goroutine that moved the operation to stateQueued.
	retryCount              int
	avoidReplica            ReplicaID
	retryAt                 time.Time
	replicasLackingSnapshot []ReplicaID           // replicas that do not have the snapshot that it reads
	allLackSnapshot         bool                  // whether all connected replicas are in replicasLackingSnapshot
	lastRefusal             atomic.Pointer[Error] // the last rejection that had no effect
}

// Done returns a channel that is closed when the operation has finished. It is nil if Request.Done is set.
func (f *Future) Done() <-chan struct{} { return f.ready }

// Wait waits for the result, but no longer than until the context or the deadline of the operation ends. The error is
// nil or an *Error. Wait must not be called if Request.Done is set.
func (f *Future) Wait() (Reply, error) {
	select {
	case <-f.ready:
	case <-f.ctx.Done():
		f.expire(f.ctx.Err())
		<-f.ready
	}
	if f.err != nil {
		return Reply{}, f.err
	}
	return f.reply, nil
}

// RequestID returns the ID that can be passed to Client.Outcome. It is zero for reads, for clients without a session,
// and until the session has been opened. It may change until the operation is sent.
func (f *Future) RequestID() RequestID {
	if id := f.id.Load(); id != nil {
		return *id
	}
	return RequestID{}
}

// useCallerRequestID takes the request ID from Request.ID or WithRequestID, if the caller set one. It fails if the ID
// in the context was used before.
func (f *Future) useCallerRequestID() *Error {
	if f.kind != wire.RequestCommand {
		return nil
	}
	if given, ok := f.ctx.Value(requestIDKey{}).(*callerRequestID); ok && f.request.ID.IsZero() {
		if given.err != nil {
			return invalidError(given.err)
		}
		if given.used.Swap(true) {
			f.earlierCopyMayApply.Store(true) // this may be a retry of the write that has used the context
			return f.newError(stateQueued, CodeInvalid, contextUsedDetail, nil)
		}
		f.request.ID = given.id
	}
	if !f.request.ID.IsZero() {
		f.id.Store(&f.request.ID)
		f.earlierCopyMayApply.Store(true) // another process may have sent it before
	}
	return nil
}

const contextUsedDetail = "this context was already used for a write, and its idempotency key or request ID " +
	"is for one only: to repeat that write, make a new context with the same key or ID; another write needs its own"

// usesClientSession reports whether the operation gets an ID from the client's session.
func (f *Future) usesClientSession() bool {
	return f.kind == wire.RequestCommand && f.client.options.sessionTTL > 0 && f.request.ID.IsZero()
}

// isWatchPoll reports whether the operation is a poll of a watch, which is expected to stay open for a long time.
func (f *Future) isWatchPoll() bool { return f.kind == wire.RequestWatch }

// isThrottleable reports whether the throttle applies to the operation. It does not apply to the few operations that
// keep sessions, leases and watches alive.
func (f *Future) isThrottleable() bool {
	return f.kind == wire.RequestCommand || f.kind == wire.RequestRead
}

// isIdempotent reports whether several copies of the operation can be sent.
func (f *Future) isIdempotent() bool {
	return f.request.ReadOnly || f.id.Load() != nil || f.isMembershipChange
}

// start admits the operation and sends it to a replica.
func (f *Future) start() {
	c := f.client
	if f.request.Done == nil {
		f.ready = make(chan struct{})
	}
	if f.kind == wire.RequestCommand && f.request.ReadOnly {
		f.kind = wire.RequestRead
	}
	f.reportStartToObserver()
	if err := f.useCallerRequestID(); err != nil {
		f.finishUnadmitted(err)
		return
	}
	if err := f.admit(); err != nil {
		f.finishUnadmitted(err)
		return
	}
	if c.timerIdle.Load() && c.timerIdle.CompareAndSwap(true, false) {
		c.wakeTimerLoop()
	}
	if !c.assignRequestID(f) {
		c.enqueueWaiting(f)
		return
	}
	if f.batch != nil {
		f.batch.unsentFutures = append(f.batch.unsentFutures, f)
		return
	}
	pinned := f.request.Replica != 0 || f.request.Consistency == Stale || !f.request.Snapshot.IsZero()
	if pinned || !c.pool.enqueueAtCurrent(f) {
		c.route(f)
	}
}

// admit checks the operation, sets its deadline and waits for a slot in Client.inFlightSlots. Since nothing has been
// sent yet, the outcome of its errors is NotApplied.
func (f *Future) admit() *Error {
	c := f.client
	payloadErr := wire.CheckBytes("the request", len(f.request.Payload), PayloadMax)
	if err := cmp.Or(f.request.tooLargeErr, payloadErr); err != nil {
		f.earlierCopyMayApply.Store(false) // no other process can have sent it either
		return f.newError(stateQueued, CodeInvalid, err.Error(), []error{err})
	}
	now := time.Now()
	deadline, ok := f.ctx.Deadline()
	if !ok {
		deadline = now.Add(c.requestTimeout(f.ctx))
	}
	f.deadline = deadline
	if err := f.contextErr(now); err != nil {
		return f.unsentError(err)
	}
	switch f.kind {
	case wire.RequestSession: // takes no slot, because the operations that hold the slots may be waiting for it
		c.sessionOpsInFlight.Add(1)
		return nil
	case wire.RequestWatch: // takes no slot, because it may stay open for long and costs the timer loop nothing
		return nil
	default:
	}
	if f.isThrottleable() && c.throttle.shouldReject(now, rand.Float64()) {
		return f.newError(stateQueued, CodeOverloaded, throttledDetail, nil)
	}
	select {
	case c.inFlightSlots <- struct{}{}:
		return nil
	default:
	}
	if f.batch != nil {
		f.batch.flush() // the unsent operations of the batch hold slots, and only release them after they are sent
	}
	timer := time.NewTimer(deadline.Sub(now))
	defer timer.Stop()
	select {
	case c.inFlightSlots <- struct{}{}:
		if err := f.contextErr(time.Now()); err != nil { // the slot may come from an operation with the same deadline
			<-c.inFlightSlots
			return f.unsentError(err)
		}
		return nil
	case <-f.ctx.Done():
		return f.unsentError(f.ctx.Err())
	case <-timer.C:
		return f.unsentError(context.DeadlineExceeded)
	case <-c.ctx.Done():
		return f.newError(stateQueued, CodeClosed, "the client was closed", []error{ErrClosed})
	}
}

func (f *Future) unsentError(cause error) *Error {
	code, detail := describeContextError(cause)
	return f.newError(stateQueued, code, detail+" before the request was sent", []error{cause})
}

// finishUnadmitted finishes an operation that was not admitted and does not hold a slot.
func (f *Future) finishUnadmitted(err *Error) {
	f.state.Store(stateFinished)
	f.err = err
	f.deliver()
}

func (f *Future) deliver() {
	if f.reportEndToObserver != nil {
		f.reportEndToObserver()
	}
	switch {
	case f.request.Done == nil:
		close(f.ready)
	case f.err != nil:
		f.request.Done(Reply{}, f.err)
	default:
		f.request.Done(f.reply, nil)
	}
}

func (f *Future) finished() bool { return f.state.Load() == stateFinished }

// finish delivers the result if the operation is still in state from, and reports whether it was.
func (f *Future) finish(from uint32, reply Reply, err *Error) bool {
	if !f.state.CompareAndSwap(from, stateFinished) {
		return false
	}
	f.reply, f.err = reply, err
	switch f.kind {
	case wire.RequestSession:
		f.client.sessionOpsInFlight.Add(-1)
	case wire.RequestWatch:
	default:
		<-f.client.inFlightSlots
	}
	if id := f.id.Load(); id != nil && f.usesClientSession() {
		f.client.session.finishRequest(*id, err != nil && err.Outcome == Unknown, len(reply.Result))
	}
	f.deliver()
	return true
}

// succeed delivers a result. If the operation was hedged, its other copy can be in any state.
func (f *Future) succeed(reply Reply) {
	for state := f.state.Load(); state != stateFinished; state = f.state.Load() {
		f.finish(state, reply, nil)
	}
}

// fail finishes the operation with an error of the client itself. If the operation was never sent, or only reads, the
// outcome is NotApplied.
func (f *Future) fail(code Code, detail string, causes ...error) {
	for {
		state := f.state.Load()
		if state == stateFinished {
			return
		}
		if f.finish(state, Reply{}, f.newError(state, code, detail, causes)) {
			return
		}
	}
}

func (f *Future) newError(state uint32, code Code, detail string, causes []error) *Error {
	err := &Error{
		Code: code, Outcome: f.outcomeIfFailedIn(state), Replica: ReplicaID(f.lastReplica.Load()),
		Request: f.RequestID(), Detail: detail, causes: causes,
	}
	if f.usesClientSession() && err.Request.IsZero() {
		if failed := f.client.session.openErr.Load(); failed != nil {
			err.Detail += "; no session could be opened: " + failed.Error()
			err.causes = append(err.causes, failed)
		}
	}
	wouldFailAgain := slices.Contains([]Code{CodeInvalid, CodeClosed, CodeSnapshotGone, CodeForbidden}, code)
	err.Retryable = err.Outcome == NotApplied && !wouldFailAgain
	if refusal := f.lastRefusal.Load(); refusal != nil {
		err.Detail += fmt.Sprintf(" (replica %d rejected an earlier attempt: %s: %s)",
			refusal.Replica, refusal.Code, refusal.Detail)
		if refusal.Code == CodeIsolated { // the refusal was not final, so ErrIsolated does not apply (rule L16)
			err.causes = append(err.causes, ErrUnavailable)
		} else {
			err.causes = append(err.causes, refusal)
		}
	}
	return err
}

func (f *Future) outcomeIfFailedIn(state uint32) Outcome {
	if f.request.ReadOnly || state == stateQueued && !f.earlierCopyMayApply.Load() {
		return NotApplied
	}
	return Unknown
}

// expire finishes the operation because its context or deadline has ended.
func (f *Future) expire(cause error) {
	code, detail := describeContextError(cause)
	detail += " before a response arrived"
	if f.client.pool.currentConn.Load() == nil {
		if err := f.client.pool.dialErrors(); err != nil {
			detail += ", and no replica is connected: " + strings.ReplaceAll(err.Error(), "\n", "; ")
		}
	}
	f.fail(code, detail, cause)
}

func describeContextError(cause error) (Code, string) {
	if errors.Is(cause, context.Canceled) {
		return CodeCanceled, "the caller's context was cancelled"
	}
	return CodeTimeout, "the deadline passed"
}

// contextErr returns the reason if the operation must end now, or nil.
func (f *Future) contextErr(now time.Time) error {
	if err := f.ctx.Err(); err != nil {
		return err
	}
	if !now.Before(f.deadline) {
		return context.DeadlineExceeded
	}
	return nil
}

// requeue moves a sent operation back to stateQueued if it is idempotent, and reports whether it did. The caller must
// then route the operation.
func (f *Future) requeue() bool {
	if !f.isIdempotent() {
		return false
	}
	if !f.request.ReadOnly {
		f.earlierCopyMayApply.Store(true) // before the state changes, because another goroutine may then finish the operation
	}
	return f.state.CompareAndSwap(stateSent, stateQueued)
}
