package server

import (
	"errors"
	"fmt"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// The errors that a program which embeds a replica can test for, and how an error becomes the code in a response. A
// client decides from that code whether it tries again.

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
	ErrInvalid = wire.Refuse(wire.CodeInvalid, "the request is invalid")
	// ErrFailed means that the request had no effect, because Apply returned an error, panicked or left its footprint. The
	// error also matches the execution.Refusal that Apply has returned, if any.
	ErrFailed error = state.Failed
	// ErrDeadline means that the deadline passed before the request was proposed. The request had no effect.
	ErrDeadline = wire.Refuse(wire.CodeTimeout, "the deadline passed before the request was proposed")
)

// wrapInvalid returns an error that wraps ErrInvalid, unless err is nil or has a code of its own.
func wrapInvalid(err error) error {
	if _, refused := errors.AsType[*wire.Refusal](err); refused || err == nil {
		return err
	}
	return fmt.Errorf("%w: %w", ErrInvalid, err)
}

var (
	// errAborted is the error for replica.Answer.Aborted.
	errAborted = wire.RefuseForNow(wire.CodeUnavailable,
		"the epoch ended before the request was executed, and this replica cannot repeat it")
	// errForeignSession is the error for a request whose session does not belong to this lineage. Nothing tells an ID of
	// an earlier lineage from a random number, so the text has to cover both. The code makes a client open a new session.
	errForeignSession = wire.Refuse(wire.CodeSessionGone, "its ID names a session that was never opened in this "+
		"lineage of the cluster. If the session is from an earlier lineage, the write may have taken effect there. If you "+
		"meant an idempotency key, it has had no effect: 32 hexadecimal digits, a slash and a number always name a "+
		"session, so use another separator")
	// errMissedEpochEnd is the error for replica.Answer.Unknown.
	errMissedEpochEnd = errors.New("the replica missed the end of the epoch in which it proposed the request")
)

// setCode reports an error in a response. Most errors contain their code as a *wire.Refusal. The others are internal.
func setCode(r *wire.ClientResponse, err error) {
	if err == nil {
		r.Code = wire.CodeOK
		return
	}
	r.Code = wire.CodeInternal
	r.Result = nil
	r.Detail = err.Error()
	switch refusal, refused := errors.AsType[*wire.Refusal](err); {
	case errors.Is(err, ErrStopped) && r.Outcome == wire.OutcomeNotApplied:
		r.Code, r.Retryable = wire.CodeUnavailable, true
	case refused:
		r.Code, r.Retryable = refusal.Code, refusal.Retryable
	case errors.Is(err, epaxos.ErrOverloaded): // the core knows no codes
		r.Code, r.Retryable = wire.CodeOverloaded, true
	}
	if failure, failed := errors.AsType[*state.Failure](err); failed {
		r.Result = []byte(failure.Refusal)
	}
	if r.Code == wire.CodeInvalid { // the client adds this prefix itself
		r.Detail = strings.TrimPrefix(r.Detail, ErrInvalid.Error()+": ")
	}
}
