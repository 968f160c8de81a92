package redis

import (
	"slices"
	"strconv"

	"github.com/epaxos/epaxos/clients"
)

// txnKeysMax is the cluster's limit for the conditions of a transaction, and for its operations.
const txnKeysMax = 128

// step is a parsed command. It has either ops and makeReply, or run. The functions may be called several times.
type step struct {
	keys []string // the keys that are known before it runs

	ops       []op
	makeReply func([]clients.Result) reply // receives a result for each operation

	run func(*view) reply

	isPipeline bool // whether it consists of independent steps that need no view
}

// opsStep returns a step whose operations do not depend on what they read.
func opsStep(ops []op, makeReply func([]clients.Result) reply) step {
	s := step{ops: ops, makeReply: makeReply}
	for _, o := range ops {
		s.keys = append(s.keys, o.key)
	}
	return s
}

func singleOpStep(o op, makeReply func(clients.Result) reply) step {
	return opsStep([]op{o}, func(results []clients.Result) reply { return makeReply(results[0]) })
}

func replyStep(r reply) step { return opsStep(nil, func([]clients.Result) reply { return r }) }

func errorStep(err error) step { return replyStep(errorReply(err)) }

// viewStep returns a step that calls run on a view, a local copy of the keys. It is for commands whose writes depend on
// what they read.
func viewStep(run func(*view) reply, keys ...string) step { return step{keys: keys, run: run} }

// combineSteps returns a step that executes several steps atomically. Its reply is a []reply.
func combineSteps(steps []step) step {
	var keys []string
	var ops []op
	for _, s := range steps {
		keys, ops = append(keys, s.keys...), append(ops, s.ops...)
	}
	if slices.ContainsFunc(steps, func(s step) bool { return s.run != nil }) {
		return viewStep(func(v *view) reply {
			replies := make([]reply, len(steps))
			for i, s := range steps {
				replies[i] = v.runStep(s)
			}
			return replies
		}, keys...)
	}
	return step{keys: keys, ops: ops, makeReply: func(results []clients.Result) reply {
		replies := make([]reply, len(steps))
		for i, s := range steps {
			replies[i], results = s.makeReply(results[:len(s.ops)]), results[len(s.ops):]
		}
		return replies
	}}
}

type opKind uint8

const (
	opGet opKind = iota
	opPut
	opPutIfAbsent
	opPutIfPresent
	opDelete
	opIncrement
	opAdd
	opExpire // sets or removes the expiry
)

// op is an operation that both the cluster and a view can execute, with the same result.
type op struct {
	kind          opKind
	key           string
	value         []byte
	delta         int64
	expiry        expiry
	needsOldValue bool // whether the reply needs the value that the key had before
}

// toClientOp converts the operation for the cluster. Some operations also need the conditions of txnPlan.add.
func (o op) toClientOp() clients.Op {
	switch o.kind {
	case opPut, opPutIfPresent:
		if o.needsOldValue {
			return clients.OpSwap(o.key, o.value, o.expiry.putOptions()...)
		}
		return clients.OpPut(o.key, o.value, o.expiry.putOptions()...)
	case opPutIfAbsent:
		if o.needsOldValue {
			return clients.OpPutIfAbsent(o.key, o.value, append(o.expiry.putOptions(), clients.WithCurrentValue())...)
		}
		return clients.OpPutIfAbsent(o.key, o.value, o.expiry.putOptions()...)
	case opDelete:
		if o.needsOldValue {
			return clients.OpTake(o.key)
		}
		return clients.OpDelete(o.key)
	case opIncrement:
		return clients.OpIncrement(o.key, o.delta)
	case opAdd:
		if o.expiry.ttl > 0 {
			return clients.OpAddWithTTL(o.key, o.delta, o.expiry.ttl)
		}
		return clients.OpAdd(o.key, o.delta)
	case opExpire:
		return o.expiry.toClientOp(o.key)
	default:
		return clients.OpGet(o.key)
	}
}

// The cluster's increments wrap around, but those of Redis fail. A transaction cannot overflow within these bounds.
const (
	safeNumberMax = 1 << 62
	safeDeltaMax  = safeNumberMax / (2 * txnKeysMax)
)

// txnPlan is a transaction that executes operations without reading their keys first. Its conditions describe the usual
// case. If one of them is false, the operations must run on a view.
type txnPlan struct {
	conditions    []clients.Compare
	ops           []op
	keys          map[string]keyUse
	valueBytes    int  // total size of the values
	returnsValues bool // whether an operation may return a large value
}

// keyUse is what the operations of a plan have done with a key so far.
type keyUse struct{ fetched, deleted, expiryChanged, rangeChecked, nearOverflow bool }

// addStep adds the operations of a step. If it returns false, the plan can no longer be used.
func (p *txnPlan) addStep(s step) bool {
	if p.keys == nil {
		p.keys = map[string]keyUse{}
	}
	for _, o := range s.ops {
		if !p.add(o) || max(len(p.ops), len(p.conditions)) > txnKeysMax {
			return false
		}
	}
	return s.run == nil
}

func (p *txnPlan) add(o op) bool {
	use := p.keys[o.key]
	// Refuse a write that could lose a value which a reply needs. The cluster omits values if the result gets too large,
	// and they cannot be read again once they are overwritten.
	if o.kind != opGet && (use.fetched || o.needsOldValue && p.returnsValues) {
		return false
	}
	// Refuse an operation that depends on an earlier change of the key's expiry, and refuse a change of expiry after large
	// writes. In both cases, the reason is that the cluster may reject the change of expiry for large values, see
	// conn.expireLargeValues.
	p.valueBytes += len(o.value)
	if use.expiryChanged && !(o.kind == opGet && o.needsOldValue) || o.kind == opExpire && p.valueBytes > pendingBytesMax {
		return false
	}
	use.expiryChanged = use.expiryChanged || o.kind == opExpire && !use.rangeChecked
	use.fetched = use.fetched || o.needsOldValue
	use.deleted = use.deleted || o.kind == opDelete
	use.nearOverflow = use.nearOverflow || o.delta > safeDeltaMax || o.delta < -safeDeltaMax || isNearOverflow(o.value)
	// Conditions are checked before the first operation, so earlier operations must not invalidate them.
	switch {
	case o.kind == opPutIfPresent && use.deleted, o.kind == opIncrement && use.nearOverflow:
		return false
	case o.kind == opPutIfPresent:
		p.conditions = append(p.conditions, clients.Exists(o.key))
	case o.kind == opIncrement && !use.rangeChecked:
		use.rangeChecked = true
		p.conditions = append(p.conditions, clients.CompareNumber(o.key, clients.Less, safeNumberMax),
			clients.CompareNumber(o.key, clients.Greater, -safeNumberMax))
	}
	p.returnsValues = p.returnsValues || o.needsOldValue || o.kind == opGet
	p.keys[o.key], p.ops = use, append(p.ops, o)
	return true
}

func isNearOverflow(value []byte) bool {
	if len(value) < 19 || value[0] > '9' {
		return false
	}
	n, err := strconv.ParseInt(string(value), 10, 64)
	return err == nil && (n >= safeNumberMax || n <= -safeNumberMax)
}

// viewStepsMax limits the steps of a pipeline that share a view. A conflict repeats all of them.
const viewStepsMax = 16

// batchLength returns how many steps at the start of a pipeline form one transaction. This keeps their order.
func batchLength(steps []step) int {
	n := 1
	if len(steps) == 1 || steps[0].run != nil {
		for n < min(len(steps), viewStepsMax) && steps[n].run != nil {
			n++
		}
		return n
	}
	var p txnPlan
	var adds, others bool
	for i, s := range steps {
		for _, o := range s.ops {
			adds, others = adds || o.kind == opAdd, others || o.kind != opAdd
		}
		if adds && others || !p.addStep(s) { // with other operations, additions would no longer commute
			return max(i, 1)
		}
	}
	return len(steps)
}
