package redis

import (
	"cmp"
	"slices"

	"github.com/epaxos/epaxos/clients"
)

// step is a parsed command. It has either ops and makeReply, or run. The functions may be called several times.
type step struct {
	keys []string // the keys that are known before it runs

	ops       []op
	makeReply func([]clients.Result) reply // receives a result for each operation

	run    func(*view) reply
	digest string // identifies the script that run executes, if any

	watched map[string]watchedKey // if one of these keys has changed, there is no effect and the reply is nullArray
}

func (s *step) usesCluster() bool { return s.run != nil || len(s.keys) > 0 }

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

// abortStep returns a step that fails. Unlike errorStep, it also aborts its transaction.
func abortStep(err error) step {
	return viewStep(func(v *view) reply {
		v.err = err
		return nil
	})
}

// combineSteps returns a step that executes several steps atomically. Its reply is a []reply.
func combineSteps(steps []step) step {
	var keys []string
	var ops []op
	var digest string
	for _, s := range steps {
		keys, ops, digest = append(keys, s.keys...), append(ops, s.ops...), cmp.Or(digest, s.digest)
	}
	if slices.ContainsFunc(steps, func(s step) bool { return s.run != nil }) {
		return step{keys: keys, digest: digest, run: func(v *view) reply {
			replies := make([]reply, len(steps))
			for i, s := range steps {
				replies[i] = v.runStep(s)
				v.chargeBudget(sizeOfReply(replies[i]))
			}
			return replies
		}}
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
	opGet  opKind = iota
	opPeek        // like opGet, but it may read from the nearest replica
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

func (o op) isWrite() bool { return o.kind != opGet && o.kind != opPeek }

// toClientOp converts the operation for the cluster. Some operations also need the conditions of keyUse.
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
