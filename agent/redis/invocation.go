package redis

import (
	"cmp"
	"slices"

	"github.com/epaxos/epaxos/clients"
)

// invocation is a parsed command. It has either ops and makeReply, or run. The functions may be called several times.
type invocation struct {
	keys []string // the keys that are known before it runs

	ops       []op
	makeReply func([]clients.Result) reply // receives a result for each operation

	runOnView    func(*view) reply
	scriptDigest string // identifies the script that run executes, if any

	watchedKeys map[string]watchedKey // if one of these keys has changed, there is no effect and the reply is nullArray
}

func (inv *invocation) usesCluster() bool { return inv.runOnView != nil || len(inv.keys) > 0 }

// opsInvocation returns an invocation whose operations do not depend on what they read.
func opsInvocation(ops []op, makeReply func([]clients.Result) reply) invocation {
	inv := invocation{ops: ops, makeReply: makeReply}
	for _, o := range ops {
		inv.keys = append(inv.keys, o.key)
	}
	return inv
}

func singleOpInvocation(o op, makeReply func(clients.Result) reply) invocation {
	return opsInvocation([]op{o}, func(results []clients.Result) reply { return makeReply(results[0]) })
}

func replyInvocation(r reply) invocation {
	return opsInvocation(nil, func([]clients.Result) reply { return r })
}

func errorInvocation(err error) invocation { return replyInvocation(errorReply(err)) }

// viewInvocation returns an invocation that calls run on a view, a local copy of the keys. It is for commands whose
// writes depend on what they read.
func viewInvocation(run func(*view) reply, keys ...string) invocation {
	return invocation{keys: keys, runOnView: run}
}

// abortInvocation returns an invocation that fails. Unlike errorInvocation, it also aborts its transaction.
func abortInvocation(err error) invocation {
	return viewInvocation(func(v *view) reply {
		v.err = err
		return nil
	})
}

// combineInvocations returns an invocation that executes several invocations atomically. Its reply is a []reply.
func combineInvocations(invocations []invocation) invocation {
	var keys []string
	var ops []op
	var digest string
	for _, inv := range invocations {
		keys = append(keys, inv.keys...)
		ops = append(ops, inv.ops...)
		digest = cmp.Or(digest, inv.scriptDigest)
	}
	if slices.ContainsFunc(invocations, func(inv invocation) bool { return inv.runOnView != nil }) {
		return invocation{keys: keys, scriptDigest: digest, runOnView: func(v *view) reply {
			replies := make([]reply, len(invocations))
			for i, inv := range invocations {
				replies[i] = v.runInvocation(inv)
				v.chargeBudget(sizeOfReply(replies[i]))
			}
			return replies
		}}
	}
	return invocation{keys: keys, ops: ops, makeReply: func(results []clients.Result) reply {
		replies := make([]reply, len(invocations))
		for i, inv := range invocations {
			replies[i], results = inv.makeReply(results[:len(inv.ops)]), results[len(inv.ops):]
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
