package clients

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/epaxos/epaxos/api"
	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/wire"
)

// Code is the reason why an operation failed.
type Code uint8

// These are the possible codes. Only the client produces the last three. The others come from replicas, but the
// client also produces some of them, such as CodeInvalid, CodeUnavailable and CodeTimeout.
const (
	CodeInvalid     = Code(wire.CodeInvalid)     // the request is invalid
	CodeOverloaded  = Code(wire.CodeOverloaded)  // the replica's queue is full
	CodeUnavailable = Code(wire.CodeUnavailable) // the replica cannot serve now, or the connection was lost
	CodeTimeout     = Code(wire.CodeTimeout)     // the deadline passed
	CodeInternal    = Code(wire.CodeInternal)    // the replica is stopping because of an internal error

	// The following codes are used for requests that belong to a session:

	CodeSessionGone     = Code(wire.CodeSessionGone)     // the session expired or was closed
	CodeSessionCovered  = Code(wire.CodeBelowCheckpoint) // the session no longer has a record of the request
	CodeSessionWindow   = Code(wire.CodeAboveWindow)     // the request number is too far ahead of the oldest recorded one
	CodeSettled         = Code(wire.CodeSettled)         // Client.Outcome has ruled out that the request takes effect
	CodeRequestIDReused = Code(wire.CodeRequestIDReused) // the request ID already belongs to another request

	CodeLineage = Code(wire.CodeOtherLineage) // a token or snapshot belongs to another lineage of the cluster

	CodeSnapshotGone = Code(wire.CodeSnapshotGone) // no replica has the snapshot any more

	CodeForbidden = Code(wire.CodeForbidden) // the user may not do this
	CodeQuota     = Code(wire.CodeQuota)     // the user has reached the storage quota

	CodeOverBudget     = Code(wire.CodeOverBudget)     // the request would read, write and return more than 8 MiB
	CodeTooManyRecords = Code(wire.CodeTooManyRecords) // the user has too many recorded results; matches ErrOverloaded

	CodeIsolated = Code(wire.CodeIsolated) // no replica that the client reaches has a quorum; matches ErrUnavailable

	CodeFailed = Code(wire.CodeFailed) // a command or a state machine of the application has failed the request

	CodeResultPurged = Code(wire.CodeResultPurged) // an earlier copy was applied, and a restore has lost its result

	CodeWrongBackup = Code(wire.CodeWrongBackup) // the entries of a backup do not have the checksum of the state

	CodeCanceled Code = 128 // the caller's context was cancelled
	CodeClosed   Code = 129 // the client was closed
	CodeProtocol Code = 130 // the response is malformed
)

// String returns a short description that is used in error messages.
func (c Code) String() string {
	switch c {
	case CodeCanceled:
		return "cancelled"
	case CodeClosed:
		return "client closed"
	case CodeProtocol:
		return "protocol violation"
	default:
		return clientproto.CodeText(wire.Code(c))
	}
}

// Outcome specifies whether a failed operation took effect. This determines whether the caller can repeat the
// operation.
type Outcome = api.Outcome

const (
	// Applied means that the operation took effect, exactly once.
	Applied = api.Applied
	// NotApplied means that the operation had no effect and never will.
	NotApplied = api.NotApplied
	// Unknown means that the operation may have taken effect, or may still do so. Use Client.Outcome to find out.
	Unknown = api.Unknown
)

// Error is returned by all methods that send an operation.
type Error struct {
	Code    Code
	Outcome Outcome
	// Retryable reports whether it is safe to repeat the operation. It is false if the outcome is unknown, unless the
	// operation only reads.
	Retryable bool
	// Replica is the replica to which the operation was last sent, or 0 if it was never sent.
	Replica ReplicaID
	// Request identifies the operation and can be passed to Client.Outcome. It is zero if the operation has no request
	// ID.
	Request RequestID
	// Detail is an explanation for humans. Programs must not parse it.
	Detail string
	// Refusal is the text of the commands.Error or execution.Refusal that has caused CodeFailed, if there is one.
	Refusal string

	causes []error
}

// invalidError is the error for a request that was not sent, because its arguments are wrong.
func invalidError(cause error) *Error {
	return &Error{Code: CodeInvalid, Outcome: NotApplied, Detail: cause.Error(), causes: []error{cause}}
}

// These errors can be used with errors.Is. Each of them matches every *Error of its kind.
var (
	// ErrOutcomeUnknown means that the operation may have taken effect. Use Client.Outcome to find out.
	ErrOutcomeUnknown = errors.New("outcome unknown")
	// ErrOverloaded means that a limit of the replica was reached, or that its response would have been too late. Send
	// less, or try again later. The client has repeated the request, unless the replicas refuse most of its requests.
	ErrOverloaded = errors.New("overloaded")
	// ErrUnavailable means that no replica could serve the operation, or that the connection was lost.
	ErrUnavailable = errors.New("unavailable")
	// ErrIsolated means that no replica that the client reaches has had a quorum for several seconds. The rest of the
	// cluster may still work and change data. The operation had no effect. Such an error also matches ErrUnavailable.
	ErrIsolated = errors.New("no quorum")
	// ErrInvalid means that the request itself is wrong. It does not help to repeat it.
	ErrInvalid = errors.New("invalid request")
	// ErrOverBudget means that the request had no effect, because it would read, write and return more than 8 MiB of
	// keys and values. Split it. Such an error also matches ErrInvalid.
	ErrOverBudget = errors.New("over budget")
	// ErrFailed means that the request had no effect, because a command or a state machine of the application has returned
	// an error or has a bug.
	ErrFailed = errors.New("failed")
	// ErrClosed means that the client was closed.
	ErrClosed = errors.New("client closed")
	// ErrSessionExpired means that the session ended before the operation did.
	ErrSessionExpired = errors.New("session expired")
	// ErrRequestIDReused means that the request ID has already been used for a different request. This request had no
	// effect.
	ErrRequestIDReused = errors.New("name used by another request")
	// ErrOutcomeForgotten means that the outcome of a request can no longer be looked up, because a checkpoint of its
	// session has deleted the record of the request.
	ErrOutcomeForgotten = errors.New("outcome forgotten")
	// ErrResultPurged means that an earlier copy of the request was applied, and that the cluster was restored from a
	// backup since. A backup has no results with keys or values. The error does not tell whether the conditions of the
	// request held, so read the keys before you repeat it with another ID.
	ErrResultPurged = errors.New("applied, but the result is purged")
	// ErrSessionFull means that the number of a request is too far above the first one that its session remembers. Make a
	// checkpoint with Raw.CheckpointSession. Then repeat the request with the same ID, or ask for its outcome.
	ErrSessionFull = errors.New("session full")
	// ErrSnapshotGone means that the snapshot is no longer available at any replica that can be reached.
	ErrSnapshotGone = errors.New("snapshot gone")
	// ErrLineage means that a token or snapshot belongs to an earlier lineage: the cluster was restored from a snapshot,
	// or was continued by a single replica. Writes that the token or snapshot covers may be lost.
	ErrLineage = errors.New("of another lineage of the cluster")
	// ErrWrongType means that an Increment, an Add or a transaction with CompareNumber didn't write anything, because the
	// value is not a whole number of 64 bits, in decimal digits.
	ErrWrongType = errors.New("the value is not a whole number")
)

// Error returns the code, the outcome, the replica and the detail, in this order.
func (e *Error) Error() string {
	var text strings.Builder
	fmt.Fprintf(&text, "epaxos: %s (%s", e.Code, e.Outcome)
	if e.Retryable {
		text.WriteString(", retryable")
	}
	text.WriteString(")")
	if !e.Request.IsZero() && !e.Request.IsKeyed() && e.Outcome == Unknown {
		fmt.Fprintf(&text, " of request %v", e.Request)
	}
	if e.Replica != 0 {
		fmt.Fprintf(&text, " at replica %d", e.Replica)
	}
	if e.Detail != "" {
		text.WriteString(": ")
		text.WriteString(e.Detail)
	}
	return text.String()
}

// Is reports whether target is the sentinel error for e's code or outcome, such as ErrOverloaded.
func (e *Error) Is(target error) bool {
	switch target {
	case ErrOutcomeUnknown:
		return e.Outcome == Unknown
	case ErrOverloaded:
		return e.Code == CodeOverloaded || e.Code == CodeTooManyRecords
	case ErrUnavailable:
		return e.Code == CodeUnavailable || e.Code == CodeIsolated
	case ErrIsolated:
		return e.Code == CodeIsolated
	case ErrInvalid:
		return e.Code == CodeInvalid || e.Code == CodeOverBudget
	case ErrOverBudget:
		return e.Code == CodeOverBudget
	case ErrFailed:
		return e.Code == CodeFailed
	case ErrClosed:
		return e.Code == CodeClosed
	case ErrSessionExpired:
		return e.Code == CodeSessionGone
	case ErrRequestIDReused:
		return e.Code == CodeRequestIDReused
	case ErrOutcomeForgotten:
		return e.Code == CodeSessionCovered
	case ErrResultPurged:
		return e.Code == CodeResultPurged
	case ErrSessionFull:
		return e.Code == CodeSessionWindow
	case ErrLineage:
		return e.Code == CodeLineage
	case ErrSnapshotGone:
		return e.Code == CodeSnapshotGone
	case ErrQuota:
		return e.Code == CodeQuota
	case ErrForbidden:
		return e.Code == CodeForbidden
	case context.DeadlineExceeded:
		return e.Code == CodeTimeout
	default:
		return false
	}
}

// IsPermanent reports whether the same request would fail in the same way until somebody removes the cause, such as a
// missing right. A loop that repeats a write with its idempotency key must stop then, even if the outcome is unknown.
func (e *Error) IsPermanent() bool {
	switch e.Code {
	case CodeOverloaded, CodeTooManyRecords, CodeUnavailable, CodeIsolated, CodeTimeout, CodeInternal, CodeCanceled,
		CodeClosed:
		return false
	default:
		return true
	}
}

// Unwrap returns the causes: the context's error and the last rejection by a replica. If that replica was isolated,
// ErrUnavailable stands for its rejection.
func (e *Error) Unwrap() []error { return e.causes }

// OutcomeOf returns the outcome of an operation that returned err. It is Applied for nil, and Unknown for errors of
// other packages.
func OutcomeOf(err error) Outcome {
	if err == nil {
		return Applied
	}
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Outcome
	}
	return Unknown
}

// IsRetryable reports whether it is safe to repeat the operation that returned err.
func IsRetryable(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Retryable
}
