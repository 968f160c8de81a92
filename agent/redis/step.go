package redis

import (
	"slices"
	"strconv"

	"github.com/epaxos/epaxos/clients"
)

// keysMax is the cluster's limit for the conditions of a transaction, and for its operations.
const keysMax = 128

// step is a parsed command. It has either ops and reply, or run. The functions may be called several times.
type step struct {
	keys []string // that it is known to use

	ops   []op
	reply func([]clients.Result) reply // receives a result for each operation

	run func(*view) reply

	pipeline bool // it consists of independent steps that need no view
}

// direct returns a step whose operations do not depend on what they read.
func direct(ops []op, answer func([]clients.Result) reply) step {
	s := step{ops: ops, reply: answer}
	for _, o := range ops {
		s.keys = append(s.keys, o.key)
	}
	return s
}

func single(o op, answer func(clients.Result) reply) step {
	return direct([]op{o}, func(results []clients.Result) reply { return answer(results[0]) })
}

func constant(r reply) step { return direct(nil, func([]clients.Result) reply { return r }) }

func fail(err error) step { return constant(explain(err)) }

// computed returns a step that needs a view.
func computed(run func(*view) reply, keys ...string) step { return step{keys: keys, run: run} }

// sequence returns a step that executes several steps atomically. Its reply is a []reply.
func sequence(steps []step) step {
	var keys []string
	var ops []op
	for _, s := range steps {
		keys, ops = append(keys, s.keys...), append(ops, s.ops...)
	}
	if slices.ContainsFunc(steps, func(s step) bool { return s.run != nil }) {
		return computed(func(v *view) reply {
			replies := make([]reply, len(steps))
			for i, s := range steps {
				replies[i] = v.run(s)
			}
			return replies
		}, keys...)
	}
	return step{keys: keys, ops: ops, reply: func(results []clients.Result) reply {
		replies := make([]reply, len(steps))
		for i, s := range steps {
			replies[i], results = s.reply(results[:len(s.ops)]), results[len(s.ops):]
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
	kind   opKind
	key    string
	value  []byte
	delta  int64
	expiry expiry
	fetch  bool // the reply needs the value that the key had before
}

// native converts the operation for the cluster. Some operations also need the conditions of plan.add.
func (o op) native() clients.Op {
	switch o.kind {
	case opPut, opPutIfPresent:
		if o.fetch {
			return clients.OpSwap(o.key, o.value, o.expiry.options()...)
		}
		return clients.OpPut(o.key, o.value, o.expiry.options()...)
	case opPutIfAbsent:
		if o.fetch {
			return clients.OpPutIfAbsent(o.key, o.value, append(o.expiry.options(), clients.WithCurrentValue())...)
		}
		return clients.OpPutIfAbsent(o.key, o.value, o.expiry.options()...)
	case opDelete:
		if o.fetch {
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
		return o.expiry.op(o.key)
	default:
		return clients.OpGet(o.key)
	}
}

// The cluster's increments wrap around, but those of Redis fail. A transaction cannot overflow within these bounds.
const (
	safeNumber = 1 << 62
	safeDelta  = safeNumber / (2 * keysMax)
)

// plan is a transaction that executes operations without reading their keys first. Its conditions describe the usual
// case. If one of them is false, the operations have to run on a view.
type plan struct {
	conditions []clients.Compare
	ops        []op
	keys       map[string]keyUse
	bytes      int  // of the values
	returns    bool // an operation may return a large value
}

// keyUse is what the operations of a plan have done with a key so far.
type keyUse struct{ fetched, deleted, expired, bounded, huge bool }

// extend adds the operations of a step. If it returns false, the plan can no longer be used.
func (p *plan) extend(s step) bool {
	if p.keys == nil {
		p.keys = map[string]keyUse{}
	}
	for _, o := range s.ops {
		if !p.add(o) || max(len(p.ops), len(p.conditions)) > keysMax {
			return false
		}
	}
	return s.run == nil
}

func (p *plan) add(o op) bool {
	use := p.keys[o.key]
	// The cluster omits values if the result gets too large. We cannot read them again after we have overwritten them.
	if o.kind != opGet && (use.fetched || o.fetch && p.returns) {
		return false
	}
	// The cluster may refuse to change the expiry of large values, see conn.expireLarge.
	p.bytes += len(o.value)
	if use.expired && !(o.kind == opGet && o.fetch) || o.kind == opExpire && p.bytes > pendingBytesMax {
		return false
	}
	use.expired = use.expired || o.kind == opExpire && !use.bounded
	use.fetched = use.fetched || o.fetch
	use.deleted = use.deleted || o.kind == opDelete
	use.huge = use.huge || o.delta > safeDelta || o.delta < -safeDelta || isHuge(o.value)
	// Conditions are checked before the first operation, so earlier operations must not invalidate them.
	switch {
	case o.kind == opPutIfPresent && use.deleted, o.kind == opIncrement && use.huge:
		return false
	case o.kind == opPutIfPresent:
		p.conditions = append(p.conditions, clients.Exists(o.key))
	case o.kind == opIncrement && !use.bounded:
		use.bounded = true
		p.conditions = append(p.conditions, clients.CompareNumber(o.key, clients.Less, safeNumber),
			clients.CompareNumber(o.key, clients.Greater, -safeNumber))
	}
	p.returns = p.returns || o.fetch || o.kind == opGet
	p.keys[o.key], p.ops = use, append(p.ops, o)
	return true
}

func isHuge(value []byte) bool {
	if len(value) < 19 || value[0] > '9' {
		return false
	}
	n, err := strconv.ParseInt(string(value), 10, 64)
	return err == nil && (n >= safeNumber || n <= -safeNumber)
}

// computedMax limits the steps of a pipeline that share a view. A conflict repeats all of them.
const computedMax = 16

// together returns how many steps at the start of a pipeline should be one transaction. This keeps their order.
func together(steps []step) int {
	n := 1
	if len(steps) == 1 || steps[0].run != nil {
		for n < min(len(steps), computedMax) && steps[n].run != nil {
			n++
		}
		return n
	}
	var p plan
	var adds, others bool
	for i, s := range steps {
		for _, o := range s.ops {
			adds, others = adds || o.kind == opAdd, others || o.kind != opAdd
		}
		if adds && others || !p.extend(s) { // with other operations, additions would no longer commute
			return max(i, 1)
		}
	}
	return len(steps)
}
