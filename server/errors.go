package server

import (
	"errors"
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
	"github.com/epaxos/epaxos/replica/sessions"
	"github.com/epaxos/epaxos/replica/snapshots"
	"github.com/epaxos/epaxos/replica/ttl"
	"github.com/epaxos/epaxos/storage"
)

// ErrStopped means that the replica has stopped.
var ErrStopped = errors.New("the replica has stopped")

// These errors mean that the replica must not use the directory. Open returns them, or Err if the replica was already
// running.
var (
	// ErrDataLost means that data in the directory has been lost, because other replicas have seen more of this replica's
	// log than there is on its disk.
	ErrDataLost = replica.ErrDataLost
	// ErrDamaged means that data in the directory is missing or corrupt.
	ErrDamaged = storage.ErrDamaged
	// ErrDiverged means that the state differs from that of a majority of the voters. Either data was lost, or the state
	// machine is not deterministic.
	ErrDiverged = replica.ErrDiverged
	// ErrRetired means that the directory was retired because of one of the three errors above.
	ErrRetired = storage.ErrRetired
	// ErrForeign means that the directory belongs to a different replica, cluster or incarnation.
	ErrForeign = storage.ErrForeign
	// ErrFormat means that this program doesn't support the format of the directory.
	ErrFormat = storage.ErrFormat
	// ErrProgram means that this program has another state machine than its cluster, or lacks one of its commands.
	ErrProgram = state.ErrProgram
	// ErrEmpty means that there is no member in the directory.
	ErrEmpty = storage.ErrEmpty
	// ErrRemoved means that the replica was removed from its cluster. It can never return.
	ErrRemoved = errors.New("the replica was removed from its cluster")
	// ErrNoSpace means that there is not enough free disk space.
	ErrNoSpace = storage.ErrNoSpace
)

var (
	// ErrInvalid means that the state machine rejected the request.
	ErrInvalid = errors.New("the request is invalid")
	// ErrFailed means that the request had no effect, because Apply returned an error, panicked or left its footprint. The
	// error also matches the execution.Refusal that Apply has returned, if any.
	ErrFailed error = state.Failed
	// ErrDeadline means that the deadline passed before the request was proposed. The request had no effect.
	ErrDeadline = errors.New("the deadline passed before the request was proposed")
)

// wrapInvalid returns an error that wraps ErrInvalid.
func wrapInvalid(err error) error { return fmt.Errorf("%w: %w", ErrInvalid, err) }

var (
	// errAborted is the error for replica.Answer.Aborted.
	errAborted = errors.New("the epoch ended before the request was executed, and this replica cannot repeat it")
	// errMissedEpochEnd is the error for replica.Answer.Unknown.
	errMissedEpochEnd = errors.New("the replica missed the end of the epoch in which it proposed the request")
)

// errorCodes specifies what we return to clients for each error. The first matching entry is used. If retry is set, the
// client can safely repeat the request. All other errors are internal.
var errorCodes = []struct {
	err   error // matched with errors.Is
	code  wire.Code
	retry bool
}{
	{state.Failed, wire.CodeFailed, false},
	{state.SessionGone, wire.CodeSessionGone, false},
	{state.BelowFloor, wire.CodeBelowCheckpoint, false},
	{state.BeyondWindow, wire.CodeAboveWindow, false},
	{state.NeverApplied, wire.CodeSettled, false},
	{state.RequestIDReused, wire.CodeRequestIDReused, false},
	{state.Forbidden, wire.CodeForbidden, false},
	{replica.ErrQuotaExceeded, wire.CodeQuota, false},
	{replica.ErrOtherHistory, wire.CodeOtherHistory, false},
	{ErrInvalid, wire.CodeInvalid, false},
	{replica.ErrInvalidWatch, wire.CodeInvalid, false},
	{snapshots.ErrGone, wire.CodeSnapshotGone, false},
	{state.OverBudget, wire.CodeOverBudget, false},
	{sessions.ErrTooManyRecords, wire.CodeTooManyRecords, true},
	{gateway.ErrShareExhausted, wire.CodeOverloaded, true},
	{epaxos.ErrOverloaded, wire.CodeOverloaded, true},
	{replica.ErrTooManyReads, wire.CodeOverloaded, true},
	{errReadTooSlow, wire.CodeOverloaded, true},
	{sessions.ErrTooMany, wire.CodeOverloaded, true},
	{ttl.ErrTooMany, wire.CodeOverloaded, true},
	{sessions.ErrTooManyLeases, wire.CodeOverloaded, true},
	{replica.ErrTooManyTombstones, wire.CodeOverloaded, true},
	{replica.ErrTooManyPolls, wire.CodeOverloaded, true},
	{snapshots.ErrTooMany, wire.CodeOverloaded, true},
	{errBusyLease, wire.CodeOverloaded, true},
	{errClientNotReading, wire.CodeOverloaded, true},
	{ErrDeadline, wire.CodeTimeout, false},
	{snapshots.ErrNotExecuted, wire.CodeTimeout, true},
	{replica.ErrIsolated, wire.CodeIsolated, true},
	{replica.ErrProbation, wire.CodeUnavailable, true},
	{replica.ErrDiskFull, wire.CodeUnavailable, true},
	{replica.ErrDiskLow, wire.CodeUnavailable, true},
	{replica.ErrNotVoter, wire.CodeUnavailable, true},
	{replica.ErrCatchingUp, wire.CodeUnavailable, true},
	{replica.ErrBehind, wire.CodeUnavailable, true},
	{errNoAgreedTime, wire.CodeUnavailable, true},
	{errNotEnabledYet, wire.CodeUnavailable, true},
	{errAborted, wire.CodeUnavailable, true},
	{errDraining, wire.CodeUnavailable, true},
	{errWatchAborted, wire.CodeUnavailable, true},
	{errStateReplaced, wire.CodeUnavailable, true},
}
