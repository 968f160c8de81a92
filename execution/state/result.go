package state

import (
	"fmt"

	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// What can become of a request at its execution, and what its client is told. The difference that matters is whether
// the request certainly had no effect, or whether another copy of it may have had one.

// Status is the outcome of a request of a session.
type Status uint8

const (
	// Executed means that this copy or an earlier one was executed. The result of the first copy is returned.
	Executed Status = iota
	// SessionGone means that the session does not exist, or no longer exists. Another copy may have been executed.
	SessionGone
	// BelowFloor means that a checkpoint has deleted the record of this request. Another copy may have been executed.
	BelowFloor
	// BeyondWindow means that the number is too high, so this copy was not executed.
	BeyondWindow
	// NeverApplied means that the request was settled before any copy was executed, or denied. It never will be.
	NeverApplied
	// RequestIDReused means that a different request with the same number was executed. This one will never be executed.
	RequestIDReused
	// Forbidden means that the user is not allowed to do this. The request was not executed and never will be.
	Forbidden
	// Deferred means that this copy had no effect, because it needs a larger budget, or is a call whose effects do not
	// decide it. Its leader proposes it again (rules X12 and Y5), so no client sees this.
	Deferred
	// OverBudget means that the request exceeds the largest budget (rule X11). It had no effect and never will.
	OverBudget
	// Failed means that the state machine has failed the request (rule X5). It had no effect and never will.
	Failed
	// KeyTooLate means that this copy of a request with an idempotency key is older than the floor of its shard (rule
	// O13), so it had no effect. Another copy may have been executed.
	KeyTooLate
	// KeyRevoked means that the idempotency key has a record from before its user lost a right (rule O14).
	KeyRevoked
	// ResultPurged means that an earlier copy was executed, and that a backup has left out its result (rule S15).
	ResultPurged
	// ForeignSession means that this copy was not executed, because its session belongs to another user (rule U6).
	ForeignSession
	// TooManyPurges means that a purge had no effect, because its names do not fit (rule H18).
	TooManyPurges
)

var statusErrors = [...]wire.Refusal{
	Executed: {Code: wire.CodeInternal, Text: "the request was executed"},
	Deferred: {Code: wire.CodeInternal, Text: "the request needs a larger budget"},
	Failed:   {Code: wire.CodeFailed, Text: "the request has failed in the state machine"},
	SessionGone: {
		Code: wire.CodeSessionGone, Text: "the session is gone: it expired, was closed, or never existed",
	},
	BelowFloor: {
		Code: wire.CodeBelowCheckpoint, Text: "the session has forgotten the request: a checkpoint covers its number",
	},
	KeyTooLate: {
		Code: wire.CodeUnavailable,
		Text: "the request was delayed for minutes, or the clocks of the voters have jumped, so this copy had no effect: " +
			"repeat it with its idempotency key",
	},
	KeyRevoked: {
		Code: wire.CodeBelowCheckpoint,
		Text: "this idempotency key was used before its user lost a right, so its result is no longer available",
	},
	ResultPurged: {
		Code: wire.CodeResultPurged,
		Text: "the request was executed, but its result is gone, because the cluster was restored from a backup. If " +
			"it has a condition, that may have been false: read the keys to see what it has written",
	},
	ForeignSession: {
		Code: wire.CodeForbidden,
		Text: "the session belongs to another user, who could read the result: open a session of your own",
	},
	TooManyPurges: {
		Code: wire.CodeQuota,
		Text: fmt.Sprintf("these names were not purged, because the cluster can only remember %d: repeat the purge when "+
			"the oldest ones are older than journal.age, or purge the history of all keys", wire.PurgedNamesMax),
	},
	BeyondWindow: {
		Code: wire.CodeAboveWindow,
		Text: "the request number is too far above the first one that the session remembers: make a checkpoint first",
	},
	NeverApplied: {
		Code: wire.CodeSettled,
		Text: "the request will never be executed: an earlier copy was denied, or a client has asked for its outcome first",
	},
	RequestIDReused: {
		Code: wire.CodeRequestIDReused,
		Text: "another request was executed with the same request ID or idempotency key, so this one had no effect. If " +
			"you meant to repeat that request, send it unchanged: with a new key, it would take effect twice",
	},
	OverBudget: {
		Code: wire.CodeOverBudget,
		Text: fmt.Sprintf("the request would read, write and return more than %d MiB, or write or return a value of "+
			"about 2 MiB or more: split it into smaller requests", execution.RequestBytesMax>>20),
	},
	Forbidden: {
		Code: wire.CodeForbidden, Text: "permission denied: an administrator can change this with \"epaxos access\"",
	},
}

// Error returns an explanation, which allows a status to be used as an error.
func (v Status) Error() string { return statusErrors[v].Text }

// Unwrap returns the *wire.Refusal for clients.
func (v Status) Unwrap() error { return &statusErrors[v] }

// Result is the result of one request.
type Result struct {
	Value         []byte
	Status        Status
	Undone        bool     // for Executed: it has a result, but counts as not applied, see execution.View.Undo
	Failure       *Failure // for Failed
	NextBudget    int      // for Deferred: the budget of the next attempt, in bytes; 0 if it needs no larger one
	RecordedBytes int      // by how many bytes the records of the session or user have grown; negative for a checkpoint
}
