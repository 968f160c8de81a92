package wire

import (
	"slices"

	"github.com/epaxos/epaxos/epaxos"
)

// OpStatus is the result status of an operation. It is the same on all replicas.
type OpStatus uint8

const (
	OpOK             OpStatus = iota + 1
	OpCompareFailed           // no effect; Value and Version are the current ones
	OpWrongType               // no effect, because the value is not a decimal number
	OpResultTooLarge          // it took effect, but the result is omitted because of ResultBytesMax
	OpLimitExceeded           // no effect, because a value or the request would exceed a limit
	OpLeaseGone               // no effect, because the lease does not exist
	OpConflict                // no effect, because the key has another job, or another attempt

	opStatusLast = OpConflict
)

// IsFailure reports whether the status says that the operation could not be done.
func (s OpStatus) IsFailure() bool {
	return s == OpWrongType || s == OpLimitExceeded || s == OpLeaseGone || s == OpConflict
}

// Result is the result of an Op.
//
// Each change increments the version of a key, including deletes. If a deleted key is created again, its version is
// higher than before, so no version is used twice. The version of a missing key is 0.
type Result struct {
	Status OpStatus
	// Found reports whether the key exists after the operation. For delete, swap and take, it reports whether the key
	// existed before.
	Found bool
	// Value is the value after a get, increment or failed comparison, or the value before a swap or take.
	Value []byte
	// Version is the version after the operation, or 0 if the key does not exist. For a delete, it is the version of the
	// delete itself. It is not set for additions.
	Version   uint64
	Succeeded bool // for transactions: whether all comparisons were true
	Results   []Result
	Pairs     []Pair           // keys and values of a range
	Count     uint64           // number of keys that a range operation read, counted or deleted
	NextKey   []byte           // if a limit was reached: the Key of the next page, or its End with Op.Reverse
	Lease     epaxos.SessionID // lease of the key, after a get or a failed comparison; zero if there is none
	// ExpiresAt is Expiry.AtUnixMillis of the key for a get or a failed comparison, and the previous one for swap, take
	// and OpExpire. It is 0 if there is none.
	ExpiresAt uint64
	Claim     uint64 // rank of the claim on the key, after a get or a failed comparison; 0 if there is none
	// FailedCondition is the number, from 1 on, of the condition that a transaction could not evaluate, or else 0.
	FailedCondition uint64

	Job *JobState // after OpGetJob, and its due time after OpExtendJob
}

// HasData reports whether a result contains a value, or the name of a key.
func (r *Result) HasData() bool {
	hasReason := r.Job != nil && len(r.Job.Reason) > 0
	if len(r.Value) > 0 || len(r.Pairs) > 0 || len(r.NextKey) > 0 || hasReason {
		return true
	}
	return slices.ContainsFunc(r.Results, func(inner Result) bool { return inner.HasData() })
}

// UndoneTxnResult returns the result of a transaction that was undone because of operation i of a branch. It has the
// status of this operation.
func UndoneTxnResult(status OpStatus, then bool, i int) Result {
	return Result{Status: status, Succeeded: then, Count: uint64(i) + 1}
}

// FailedOp returns the operation that has caused the result of UndoneTxnResult, and its index. It returns nil for other
// results.
func (r *Result) FailedOp(txn *Op) (op *Op, i int) {
	branch := txn.Branch(r.Succeeded)
	if r.Status == OpOK || r.Count == 0 || r.Count > uint64(len(branch)) {
		return nil, 0
	}
	return &branch[r.Count-1], int(r.Count - 1)
}

// FailureInTxn returns why an operation of a transaction has not done what it was asked to, or OpOK. A false condition
// is no failure, nor is a read that is cut short, or a claim, which is only a hint. The delete of a range with a limit
// asks for a page.
func (op *Op) FailureInTxn(r *Result) OpStatus {
	switch {
	case op.Kind == OpClaim || op.Kind == OpRelease || r.Status == OpCompareFailed:
		return OpOK
	case op.Kind == OpDeleteRange && op.Limit == 0 && r.NextKey != nil:
		return OpLimitExceeded
	case r.Status != OpResultTooLarge:
		return r.Status
	case op.Kind == OpTake || op.Kind == OpSwap || op.Kind == OpIncrement: // nobody could read this value afterwards
		return OpLimitExceeded
	}
	return OpOK
}

// Pair is a key in the result of a range read.
type Pair struct {
	Key     []byte
	Value   []byte // nil if only keys were requested
	Version uint64

	DueMillis       uint64 // JobState.DueMillis
	ScheduledMillis uint64 // JobState.ScheduledMillis; only set by OpTakeDue

	// These are only set for RangeTTLs.
	ExpiresAt uint64 // like Result.ExpiresAt
	IsLeased  bool
}
