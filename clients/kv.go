package clients

import (
	"context"
	"strconv"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// Result is the result of one key-value operation.
type Result struct {
	// Succeeded is false if a compare-and-set or PutIfAbsent didn't write anything because its condition was false.
	// Found and Version then describe the existing key.
	Succeeded bool
	// Found reports whether the key exists after the operation. For Delete, Swap and Take, it reports whether the key
	// existed before.
	Found bool
	// Value is the value after the operation for Get and Increment, and for a failed condition with
	// WithCurrentValue. For Swap and Take, it is the value before the operation.
	Value []byte
	// Omitted is set if the operation was executed, but the values that the transaction returns exceed 1,088 KiB, or 1,280
	// KiB if it only reads. Read the key separately in that case. If it would be the value of a take, a swap or an
	// increment, the transaction fails with ErrLimit instead.
	Omitted bool
	// Version is the version of the key after the operation. Each change increments it, including deletes. A key that is
	// created, or created again after a delete, can start at any version that it has never had. Version is 0 if the key
	// does not exist, and for Add, which does not return it.
	Version uint64
	// Lease is the lease that the key is attached to. It is set for Get, and for a compare-and-set or PutIfAbsent that
	// did not write anything. It is zero if the key has no lease.
	Lease LeaseID
	// Expires is when the TTL of the key ends, by the clock of the client that set it, or zero if there is no TTL. It is
	// only an estimate, see WithTTL. It is set in the same cases as Lease. For Swap, Take, Expire, ExpireAt and Persist,
	// it is the expiry before the operation.
	Expires time.Time
	// Claim is the rank of the claim on the key, or 0 if there is none, see OpClaim. It is set in the same cases as Lease.
	Claim uint64
	// LeaseGone is set in a transaction that was applied in part, see OpError, if the lease of this operation has ended.
	LeaseGone bool
	// Page is the result of OpRange and OpDeleteRange in transactions.
	Page Page
	// Job is set by OpGetJob.
	Job JobState

	Replica ReplicaID     // the command leader, or the replica that served the read
	Fast    bool          // whether the command was committed on the fast path; false for reads that need no command
	Local   bool          // whether a local reader has served this linearizable read, see Reply.Local
	Home    ReplicaID     // the replica that led the command for a contended key, see Reply.Home
	Age     time.Duration // maximum age of a stale read, see Reply.Age
}

// Int returns the value of a counter. A key that does not exist counts as 0.
func (r Result) Int() (int64, error) {
	if !r.Found && len(r.Value) == 0 {
		return 0, nil
	}
	return strconv.ParseInt(string(r.Value), 10, 64)
}

// Get returns the value of a key. If the key does not exist, Found is false and the error is nil. The read is
// linearizable, unless an option is used: SessionConsistent, Stale, a ReadToken or a Snapshot. Reads do not delay
// writes or other reads.
func (c *Client) Get(ctx context.Context, key string, options ...ReadOption) (Result, error) {
	return c.applyOp(ctx, wire.Op{Kind: wire.OpGet, Key: []byte(key)}, options...)
}

// Put sets the value of a key, up to 1 MiB. When it returns without an error, the value is on disk at a majority of
// the replicas. The options replace the lease and the TTL of the key. Like every write except Add, it
// interferes with all other operations on the key.
func (c *Client) Put(ctx context.Context, key string, value []byte, options ...PutOption) (Result, error) {
	return c.applyOp(ctx, OpPut(key, value, options...).op)
}

// PutIfAbsent creates a key. If the key already exists, nothing is written. Succeeded is then false, and Version and
// Lease describe the existing key. WithCurrentValue also returns its value.
func (c *Client) PutIfAbsent(ctx context.Context, key string, value []byte, options ...PutOption) (Result, error) {
	return c.applyOp(ctx, OpPutIfAbsent(key, value, options...).op)
}

type withCurrentValue struct{}

func (withCurrentValue) applyPut(op *wire.Op) { op.OmitValueIfCompareFails = false }

// WithCurrentValue makes PutIfAbsent and compare-and-set return the value of the key if their condition is false. This
// is not the default, because every replica stores the result of a write until the client has confirmed it.
func WithCurrentValue() PutOption { return withCurrentValue{} }

// Append appends bytes to the value of a key. If the key does not exist, it is created. If the new value would exceed
// 256 KiB, nothing is written and ErrLimit is returned.
func (c *Client) Append(ctx context.Context, key string, value []byte) (Result, error) {
	return c.applyOp(ctx, OpAppend(key, value).op)
}

// Swap sets the value of a key and returns the previous value. Found reports whether the key existed.
func (c *Client) Swap(ctx context.Context, key string, value []byte, options ...PutOption) (Result, error) {
	return c.applyOp(ctx, OpSwap(key, value, options...).op)
}

// Take deletes a key and returns its last value. Found reports whether the key existed.
func (c *Client) Take(ctx context.Context, key string) (Result, error) {
	return c.applyOp(ctx, OpTake(key).op)
}

// Delete deletes a key. If the key does not exist, Found is false and the error is nil.
func (c *Client) Delete(ctx context.Context, key string) (Result, error) {
	return c.applyOp(ctx, OpDelete(key).op)
}

// Increment adds delta to the decimal value of a key, and returns the sum in Result.Value. If the key does not exist,
// it counts as 0. Nothing is written if the value is not a number (ErrWrongType), or if the sum is no int64 (ErrLimit).
//
// Increments of the same key wait for each other. If you do not need the sum, use Add.
func (c *Client) Increment(ctx context.Context, key string, delta int64) (Result, error) {
	return c.applyOp(ctx, OpIncrement(key, delta).op)
}

// Add is like Increment but returns neither the sum nor the version. As a result, additions to the same key do not
// interfere with each other, but only with reads and other writes of the key. An addition takes one round trip to the
// nearest quorum, even if there are many regions that add to the same key at the same time. Because
// the order of additions must not matter, a sum that is no int64 wraps around. So that no single addition does that to
// an ordinary counter, a delta above 2^53 or below -2^53 fails with ErrInvalid.
func (c *Client) Add(ctx context.Context, key string, delta int64) (Result, error) {
	return c.applyOp(ctx, OpAdd(key, delta).op)
}

// CompareAndSet sets the value of a key, provided that the current value is old. If the key does not exist, this is
// never the case. Use PutIfAbsent to create it.
func (c *Client) CompareAndSet(
	ctx context.Context, key string, old, value []byte, options ...PutOption,
) (Result, error) {
	return c.compareAndSet(ctx, CompareValue(key, Equal, old), value, options)
}

// CompareVersionAndSet sets the value of a key, provided that it has the given version. Version 0 means that the key
// does not exist. Since a version is never used twice, at most one of all calls with the same version succeeds, except
// for version 0.
func (c *Client) CompareVersionAndSet(
	ctx context.Context, key string, version uint64, value []byte, options ...PutOption,
) (Result, error) {
	return c.compareAndSet(ctx, CompareVersion(key, Equal, version), value, options)
}

func (c *Client) compareAndSet(
	ctx context.Context, compare Compare, value []byte, options []PutOption,
) (Result, error) {
	return c.applyOp(ctx, putOp(wire.Op{
		Kind: wire.OpCompareAndSet, Key: compare.compare.Key, Value: value,
		Compares: []wire.Compare{compare.compare},
	}, options))
}

// applyOp executes one operation and waits for its result.
func (c *Client) applyOp(ctx context.Context, op wire.Op, options ...ReadOption) (Result, error) {
	result, reply, err := c.execute(ctx, &op, isReadOnly(&op), options...)
	if err != nil {
		return Result{}, err
	}
	return publicResult(&result, reply), nil
}

func (c *Client) execute(
	ctx context.Context, op *wire.Op, readOnly bool, options ...ReadOption,
) (wire.Result, Reply, error) {
	request := c.requestFor(op, readOnly)
	for _, option := range options {
		option.applyRead(&request)
	}
	reply, err := c.Raw().Start(ctx, request).Wait()
	if err != nil {
		return wire.Result{}, Reply{}, err
	}
	result, err := decodeResult(&reply, op)
	return result, reply, err
}

// requestFor encodes an operation. If it exceeds a limit, the request fails when it is started.
func (c *Client) requestFor(op *wire.Op, readOnly bool) Request {
	request := Request{ReadOnly: readOnly, tooLargeErr: op.CheckLimits()}
	if request.tooLargeErr == nil {
		request.Payload = wire.AppendOp(nil, op)
	}
	if c.observer != nil {
		request.Operation, request.Key = operationNames[op.Kind], string(firstKey(op))
	}
	return request
}

// decodeResult decodes the response of the key-value machine. It also returns errors that the machine reported.
func decodeResult(reply *Reply, op *wire.Op) (wire.Result, error) {
	result, err := wire.DecodeResult(reply.Result)
	if err != nil {
		return wire.Result{}, &Error{
			Code: CodeProtocol, Outcome: Applied, Replica: reply.Replica,
			Detail: "the result cannot be read: does the cluster run another state machine? " + err.Error(),
			causes: []error{err},
		}
	}
	if result.Status.IsFailure() {
		return wire.Result{}, failureError(op, &result, reply)
	}
	return result, nil
}

// isReadOnly reports whether an operation does not change anything, so that the client can repeat it.
func isReadOnly(op *wire.Op) bool { return op.Kind != wire.OpTxn && op.ReadsOnly() }

func publicResult(r *wire.Result, reply Reply) Result {
	return Result{
		Succeeded: r.Status == wire.OpOK || r.Status == wire.OpResultTooLarge, Omitted: r.Status == wire.OpResultTooLarge,
		Found: r.Found, Value: r.Value, Version: r.Version, Page: publicPage(r, reply),
		Lease: LeaseID(r.Lease), LeaseGone: r.Status == wire.OpLeaseGone, Expires: reply.expiresAt(r.ExpiresAt),
		Claim: r.Claim, Replica: reply.Replica, Fast: reply.Fast, Local: reply.Local, Home: reply.Home, Age: reply.Age,
		Job: publicJobState(r.Job),
	}
}
