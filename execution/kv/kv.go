package kv

import (
	"errors"
	"fmt"

	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// Machine is the built-in key-value store. Requests are encoded as wire.Op, and results as wire.Result. The version of a
// key is incremented by each change. It is not reset when the key is deleted, to ensure that two changes of a key
// never have the same version (docs/decisions/0027-deleted-keys.md).
type Machine struct{}

var (
	_ execution.StateMachine = Machine{}
	_ execution.Merger       = Machine{}
	_ execution.MergeLimiter = Machine{}
	_ execution.Checksummer  = Machine{}
	_ execution.Leaser       = Machine{}
	_ execution.Expirer      = Machine{}
	_ execution.Grower       = Machine{}
	_ execution.Watchable    = Machine{}
)

// Apply executes an operation. An error is only returned if Footprint would have rejected the operation, or if the
// state is damaged.
func (Machine) Apply(view execution.View, payload []byte) ([]byte, error) {
	op, err := wire.DecodeOp(payload)
	if err != nil {
		return nil, fmt.Errorf("decode operation: %w", err)
	}
	run := kvRun{view: view, scans: wire.ScanWriteMax, room: wire.ResultMax}
	if op.ReadsOnly() {
		run.scans, run.room = wire.ScanMax, wire.ReadMax
	}
	result := run.apply(&op)
	if run.err != nil {
		return nil, run.err
	}
	size := 64 + len(result.Value) + run.answered + wire.PairOverhead*len(result.Pairs)
	return wire.AppendResult(make([]byte, 0, size), &result), nil
}

// kvRun is the execution of one request.
type kvRun struct {
	view execution.View
	err  error // the first error

	copies []byte // keys and values in the result of a range

	// Limits for the whole request, including all operations of a transaction.
	answered int // bytes of values and pairs
	room     int // limit of answered
	scans    int // keys of ranges that it can still read
	grown    int // bytes written that are not in the payload: at most wire.GrowthMax
}

func (r *kvRun) fail(err error) {
	if r.err == nil {
		r.err = err
	}
}

func (r *kvRun) apply(op *wire.Op) wire.Result {
	switch op.Kind {
	case wire.OpGet:
		if r.answered+wire.ValueMax <= r.room { // it fits for sure
			return r.get(op.Key).seen(wire.OpOK)
		}
		return r.withValue(op.Key, r.head(op.Key), wire.OpOK)
	case wire.OpPut:
		return r.set(op, r.head(op.Key))
	case wire.OpAppend:
		return r.append(op)
	case wire.OpDelete, wire.OpSwap, wire.OpTake:
		return r.replace(op)
	case wire.OpCompareAndSet:
		return r.compareAndSet(op)
	case wire.OpIncrement:
		return r.increment(op)
	case wire.OpAdd:
		return r.add(op)
	case wire.OpExpire:
		return r.expire(op)
	case wire.OpRange, wire.OpDeleteRange:
		return r.ranged(op)
	case wire.OpTxn:
		return r.transaction(op)
	default:
		r.fail(fmt.Errorf("kv: operation kind %d was admitted but is unknown", op.Kind))
		return wire.Result{}
	}
}

func (r *kvRun) get(key []byte) record {
	saved, exists := r.view.Get(string(key))
	if !exists {
		return record{}
	}
	now, err := parseRecord(saved)
	if err != nil {
		r.fail(fmt.Errorf("key %q: %w", key, err))
	}
	return now
}

// head is like get, but leaves out the value.
func (r *kvRun) head(key []byte) record {
	head, size, exists := r.view.Head(string(key))
	if !exists {
		return record{}
	}
	now, err := parseRecord(head)
	if err != nil {
		r.fail(fmt.Errorf("key %q: %w", key, err))
	}
	now.value, now.size = nil, size-len(head)+len(now.value)
	return now
}

// withValue returns a result with the state of a key, given its head. The value is only read if it fits.
func (r *kvRun) withValue(key []byte, now record, status wire.OpStatus) wire.Result {
	switch {
	case !now.found:
		return now.seen(status)
	case r.answered+now.size > r.room:
		return now.seen(wire.OpTooLarge)
	default:
		return r.get(key).seen(status)
	}
}

// compared returns as much of a key as a comparison needs.
func (r *kvRun) compared(key []byte, c *wire.Compare) record {
	if c.Target == wire.CompareValue || c.Target == wire.CompareNumber {
		return r.get(key)
	}
	return r.head(key)
}

// put writes the next version of a key, which keeps its lease and its expiry.
func (r *kvRun) put(key []byte, before record, value []byte) wire.Result {
	after := record{found: true, version: before.version + 1, value: value, lease: before.lease, expiry: before.expiry}
	r.view.Put(string(key), after.saved())
	return wire.Result{Status: wire.OpOK, Found: true, Version: after.version}
}

// set changes the value of a key. It also replaces the lease and the expiry with those of the operation.
func (r *kvRun) set(op *wire.Op, before record) wire.Result {
	if before.lease = op.Lease; !op.Lease.IsZero() {
		switch r.view.Attach(op.Lease, string(op.Key)) {
		case execution.LeaseGone:
			return wire.Result{Status: wire.OpLeaseGone, Found: before.found, Version: before.shown()}
		case execution.LeaseFull:
			return wire.Result{Status: wire.OpLimited, Found: before.found, Version: before.shown()}
		case execution.Attached:
		}
	}
	before.expiry.set(&op.Expiry, before.version+1)
	return r.put(op.Key, before, op.Value)
}

// replace executes the operations with a result that depends on the previous value: delete, swap and take.
func (r *kvRun) replace(op *wire.Op) wire.Result {
	before := r.head(op.Key)
	result := wire.Result{Status: wire.OpOK, Found: before.found}
	if op.Kind != wire.OpDelete {
		old := r.withValue(op.Key, before, wire.OpOK)
		result.Status, result.Value, result.Expires = old.Status, old.Value, old.Expires
	}
	switch {
	case op.Kind == wire.OpSwap:
		after := r.set(op, before)
		if after.Status != wire.OpOK {
			return after
		}
		result.Version = after.Version
	case before.found:
		result.Version = before.version + 1
		r.view.DeleteWithTombstone(string(op.Key), deletedRecord(result.Version))
	}
	return result
}

func (r *kvRun) append(op *wire.Op) wire.Result {
	now := r.head(op.Key)
	length := now.size + len(op.Value)
	if length > wire.ValueMax || r.grown+length > wire.GrowthMax {
		return wire.Result{Status: wire.OpLimited, Found: now.found, Version: now.shown()}
	}
	r.grown += length
	value := append(make([]byte, 0, length), r.get(op.Key).value...)
	return r.put(op.Key, now, append(value, op.Value...))
}

func (r *kvRun) compareAndSet(op *wire.Op) wire.Result {
	c := &op.Compares[0] // DecodeOp returns exactly one
	if now := r.compared(op.Key, c); now.holds(c) {
		return r.set(op, now)
	}
	if op.NoValue {
		return r.head(op.Key).seen(wire.OpCompareFailed)
	}
	return r.withValue(op.Key, r.head(op.Key), wire.OpCompareFailed)
}

func (r *kvRun) increment(op *wire.Op) wire.Result {
	now := r.get(op.Key)
	sum, ok := now.plus(op.Delta)
	if !ok {
		return wire.Result{Status: wire.OpWrongType, Found: true, Version: now.version}
	}
	result := r.put(op.Key, now, sum)
	result.Value = sum
	return result
}

// add must only return the part of the result that does not depend on the order of concurrent additions.
func (r *kvRun) add(op *wire.Op) wire.Result {
	if !r.view.Merge(string(op.Key), addOperand(op)) {
		return wire.Result{Status: wire.OpWrongType, Found: true}
	}
	return wire.Result{Status: wire.OpOK, Found: true}
}

// transaction executes one of the two branches. An operation sees the effects of the previous ones. If it fails, the
// other operations will still take effect.
func (r *kvRun) transaction(op *wire.Op) wire.Result {
	result := wire.Result{Status: wire.OpOK, Succeeded: true}
	for i := 0; i < len(op.Compares) && result.Succeeded; i++ {
		holds, known := r.holds(&op.Compares[i])
		if !known {
			return wire.Result{Status: wire.OpLimited}
		}
		result.Succeeded = holds
	}
	branch := op.Then
	if !result.Succeeded {
		branch = op.Else
	}
	if !r.reserve(branch) {
		return wire.Result{Status: wire.OpLimited}
	}
	for i := range branch {
		if branch[i].Kind == wire.OpTxn {
			r.fail(errors.New("kv: a transaction inside a transaction was admitted"))
			break
		}
		one := r.apply(&branch[i])
		if r.answered+len(one.Value) > r.room {
			// The operation has taken effect, but the result is too large for a frame.
			one.Status, one.Value = wire.OpTooLarge, nil
		}
		r.answered += len(one.Value)
		result.Results = append(result.Results, one)
	}
	return result
}

// reserve adds the keys of all unconditional puts to the lists of their leases. It returns false if a lease is full. A
// transaction cannot check this with a condition, and might otherwise write without the lock that it wants to take.
// Additional keys in a list are harmless (rule T2).
func (r *kvRun) reserve(ops []wire.Op) bool {
	for i := range ops {
		op := &ops[i]
		if !op.Lease.IsZero() && op.Kind != wire.OpCompareAndSet && r.view.Attach(op.Lease, string(op.Key)) == execution.LeaseFull {
			return false
		}
	}
	return true
}

// holds reports whether a condition is true. known is false if it could not be determined within the limits.
func (r *kvRun) holds(c *wire.Compare) (holds, known bool) {
	if c.Target == wire.CompareCount {
		here, compare := *r, *c // see ranged
		holds, known = here.countHolds(&compare)
		*r = here
		return holds, known
	}
	now := r.compared(c.Key, c)
	return now.holds(c), true
}
