package clients

import (
	"errors"
	"fmt"
	"math"

	"github.com/epaxos/epaxos/internal/wire"
)

// ErrLimit means that nothing was written because a limit would have been exceeded, such as the largest sum of an
// increment, or the number of keys of a lease. The error says which one.
var ErrLimit = errors.New("a limit would be exceeded")

// OpError names the write of a transaction that could not be done. It is the cause of an *Error, whose outcome is
// NotApplied. The exception is a repeated request that the cluster has first executed below format level 3: its other
// operations took effect, so the outcome is Applied, and Commit returns their results beside the error.
type OpError struct {
	Branch string // "then" or "else"
	Index  int    // of the operation in its branch, from 0
	Op     string // its name, such as "put"
	Key    string // its key, or the beginning of its range
	Err    error  // matches ErrWrongType, ErrLeaseGone, ErrLimit, ErrJobExists or ErrStaleJob
}

func (e *OpError) Error() string {
	return fmt.Sprintf("operation %d of %q (%s %.64q): %v", e.Index+1, e.Branch, e.Op, e.Key, e.Err)
}

// Unwrap returns Err.
func (e *OpError) Unwrap() error { return e.Err }

// ConditionError names the condition of a transaction that could not be evaluated, so that neither branch has run. It
// is the cause of an *Error, whose outcome is NotApplied.
type ConditionError struct {
	Index int    // of the condition, from 0
	Key   string // its key, or the beginning of its range
	Err   error  // matches ErrWrongType or ErrLimit
}

func (e *ConditionError) Error() string {
	return fmt.Sprintf("condition %d (on %.64q) cannot be evaluated, so neither branch has run: %v", e.Index+1, e.Key,
		e.Err)
}

// Unwrap returns Err.
func (e *ConditionError) Unwrap() error { return e.Err }

func newOpError(txn *wire.Op, holds bool, i int, status wire.OpStatus) *OpError {
	op := &txn.Branch(holds)[i]
	e := &OpError{Branch: "else", Index: i, Op: operationNames[op.Kind], Key: string(op.Key), Err: causeOf(op, status)}
	if holds {
		e.Branch = "then"
	}
	return e
}

// failureError returns the error for a result whose status is a failure.
func failureError(op *wire.Op, result *wire.Result, reply *Reply) *Error {
	cause := causeOf(op, result.Status)
	if failed, i := result.FailedOp(op); failed != nil {
		cause = newOpError(op, result.Succeeded, i, result.Status)
	}
	if number := result.FailedCondition; number > 0 && number <= uint64(len(op.Compares)) {
		cause = &ConditionError{Index: int(number - 1), Key: string(op.Compares[number-1].Key), Err: cause}
	}
	e := invalidError(cause)
	e.Replica = reply.Replica
	return e
}

// partlyAppliedError returns an error if a recorded result from below format level 3 shows a transaction applied in
// part.
func partlyAppliedError(txn *wire.Op, result *wire.Result, reply *Reply) error {
	branch := txn.Branch(result.Succeeded)
	for i := range branch {
		if status := branch[i].FailureInTxn(&result.Results[i]); status != wire.OpOK {
			e := invalidError(newOpError(txn, result.Succeeded, i, status))
			e.Outcome, e.Replica = Applied, reply.Replica
			e.Detail += "; the other operations took effect, because the cluster executed the request below format level 3"
			return e
		}
	}
	return nil
}

func causeOf(op *wire.Op, status wire.OpStatus) error {
	switch status {
	case wire.OpWrongType:
		return ErrWrongType
	case wire.OpLeaseGone:
		return ErrLeaseGone
	case wire.OpConflict:
		if op.Kind == wire.OpEnqueue {
			return ErrJobExists
		}
		return ErrStaleJob
	default:
		return fmt.Errorf("%w: %s", ErrLimit, describeLimits(op))
	}
}

// describeLimits describes the limits because of which an operation can fail with ErrLimit.
func describeLimits(op *wire.Op) string {
	lease := fmt.Sprintf("a lease can have %d keys, whose names have %d bytes in total", wire.LeaseKeysMax,
		wire.LeaseBytesMax)
	returned := fmt.Sprintf("a transaction can return %d KiB of values", wire.ResultBytesMax>>10)
	switch op.Kind {
	case wire.OpIncrement:
		return fmt.Sprintf("the sum must be between %d and %d; in a transaction, it also counts as a returned value",
			math.MinInt64, math.MaxInt64)
	case wire.OpAppend:
		return fmt.Sprintf("after its appends, the values of a request can have %d bytes: put the whole value instead",
			wire.GrowthBytesMax)
	case wire.OpExpire, wire.OpClaim, wire.OpRelease:
		return fmt.Sprintf("the values whose TTL or claim a request changes can have %d bytes: put them again instead",
			wire.GrowthBytesMax)
	case wire.OpDeleteRange:
		return "a transaction can delete about 900 keys of ranges: delete this range by itself, page by page"
	case wire.OpTake:
		return returned
	case wire.OpSwap:
		return returned + ", and " + lease
	case wire.OpTxn:
		return fmt.Sprintf("conditions can count %d keys, or %d if the transaction only reads; %s; and %s",
			wire.WriteScanKeysMax, wire.ScanKeysMax, returned, lease)
	default:
		return lease
	}
}
