package redis

import (
	"maps"
	"math"
	"strconv"

	"github.com/epaxos/epaxos/clients"
)

const (
	// An increment that overflows must only fail its own invocation. A transaction cannot overflow within these bounds.
	safeNumberMax = 1 << 62
	safeDeltaMax  = safeNumberMax / (2 * txnOpsMax)
)

// plan describes the remote keys of a batch.
type plan struct {
	remote     map[string]*keyUse
	peekedKeys []string // keys that EPAXOS.PEEK reads from the nearest replica; other invocations at most add to them
}

// keyUse is what the invocations of a batch do with a key. The cluster executes their operations like Redis if the key
// satisfies some conditions beforehand. These are usually true. If not, the key has to be local.
type keyUse struct {
	reads, adds, peeks bool
	writes             bool // apart from additions
	increments         bool
	mustExist          bool
	deletes            bool
	nearOverflow       bool // whether a value or delta is outside the safe bounds
	writtenBytes       int  // size of the largest value that is written

	watched     bool
	watchedAs   watchedKey
	watchedLate bool // whether a transaction watches the key after another invocation has written or watched it

	returnedCount, copiedCount int // operations that return the value, and that change its expiry
	valueBytesMax              int // limit for the value, if there are such operations
}

// newPlan makes all keys local whose operations the cluster cannot execute, and returns the plan for the others.
func (b *batch) newPlan() (*plan, error) {
	p := &plan{remote: b.collectUses()}
	p.limitValues(b)
	conditionCount, opCount := 2*len(b.local), len(b.local)
	for key, use := range p.remote {
		if use.invalidatesConditions() {
			b.local[key] = true
			delete(p.remote, key)
		} else if use.peeksAtNearest() {
			p.peekedKeys = append(p.peekedKeys, key)
			if !use.adds {
				delete(p.remote, key)
			}
		}
		conditionCount += max(len(use.conditions(key))+1, 2)
	}
	for inv := range b.invocations() {
		for _, o := range inv.ops {
			opCount += int(boolToInt(p.remote[o.key] != nil))
		}
	}
	if len(p.remote) == 0 || max(conditionCount, opCount) <= txnOpsMax {
		return p, nil
	}
	if b.canSplit() {
		return nil, errSplit
	}
	b.local.addAll(maps.Keys(p.remote))
	return &plan{}, nil
}

// collectUses returns the use of each key that is not local.
func (b *batch) collectUses() map[string]*keyUse {
	uses := map[string]*keyUse{}
	for inv := range b.invocations() {
		for _, key := range inv.keys {
			if !b.local[key] && uses[key] == nil {
				uses[key] = &keyUse{valueBytesMax: math.MaxInt}
			}
		}
		for key, w := range inv.watched {
			if use := uses[key]; use != nil {
				use.watchedLate = use.watched || use.writes || use.adds
				use.watched, use.watchedAs = true, w
			}
		}
		for _, o := range inv.ops {
			if use := uses[o.key]; use != nil {
				use.add(o)
			}
		}
	}
	return uses
}

func (u *keyUse) add(o op) {
	u.reads = u.reads || o.kind == opGet
	u.adds = u.adds || o.kind == opAdd
	u.peeks = u.peeks || o.kind == opPeek
	u.writes = u.writes || o.isWrite() && o.kind != opAdd
	u.increments = u.increments || o.kind == opIncrement
	u.mustExist = u.mustExist || o.kind == opPutIfPresent
	u.deletes = u.deletes || o.kind == opDelete
	u.nearOverflow = u.nearOverflow || o.delta > safeDeltaMax || o.delta < -safeDeltaMax || isNearOverflow(o.value)
	u.writtenBytes = max(u.writtenBytes, len(o.value))
	u.returnedCount += int(boolToInt(o.needsOldValue || !o.isWrite()))
	u.copiedCount += int(boolToInt(o.kind == opExpire))
}

func isNearOverflow(value []byte) bool {
	if len(value) < 19 || len(value) > intBytesMax || value[0] > '9' {
		return false
	}
	n, err := strconv.ParseInt(string(value), 10, 64)
	return err == nil && (n >= safeNumberMax || n <= -safeNumberMax)
}

// peeksAtNearest reports whether EPAXOS.PEEK must keep the key out of the transaction. If the transaction reads or
// writes it anyway, EPAXOS.PEEK acts like GET.
func (u *keyUse) peeksAtNearest() bool { return u.peeks && !u.reads && !u.writes && !u.watched }

// limitValues sets valueBytesMax for all keys, and reserves memory for the values that they may return.
func (p *plan) limitValues(b *batch) {
	returnedCount, copiedCount := 0, 0
	for _, use := range p.remote {
		if use.peeksAtNearest() {
			use.returnedCount = 0
		}
		returnedCount, copiedCount = returnedCount+use.returnedCount, copiedCount+use.copiedCount
	}
	returnedBytes := min(returnedCount*returnedValueBytesMax, returnedBytesMax)
	b.resultMemory.Set(0)
	if !b.resultMemory.Take(returnedBytes) {
		returnedBytes = 0
	}
	for _, use := range p.remote {
		if use.returnedCount > 0 {
			use.valueBytesMax = returnedBytes / returnedCount
		}
		if use.copiedCount > 0 {
			use.valueBytesMax = min(use.valueBytesMax, copiedBytesMax/copiedCount)
		}
	}
}

// invalidatesConditions reports whether one operation may make a condition of another one false. The cluster only
// checks them before the first operation.
func (u *keyUse) invalidatesConditions() bool {
	return u.watchedLate || u.mustExist && u.deletes || u.increments && u.nearOverflow || u.writtenBytes > u.valueBytesMax
}

func (u *keyUse) conditions(key string) (all []clients.Compare) {
	if u.watched {
		all = append(all, u.watchedAs.condition(key))
	}
	if u.mustExist {
		all = append(all, clients.Exists(key))
	}
	if u.increments {
		all = append(all, clients.CompareNumber(key, clients.Less, safeNumberMax),
			clients.CompareNumber(key, clients.Greater, -safeNumberMax))
	}
	if u.valueBytesMax < math.MaxInt {
		all = append(all, clients.CompareSize(key, clients.LessOrEqual, uint64(u.valueBytesMax)))
	}
	return all
}

// satisfiedBy reports whether the conditions are known to be true for a state of the key.
func (u *keyUse) satisfiedBy(state clients.Result) bool {
	if u.increments {
		if n, err := intOf(state); err != nil || n >= safeNumberMax || n <= -safeNumberMax {
			return false
		}
	}
	return (!u.watched || state.Version == u.watchedAs.version) && (!u.mustExist || state.Found) &&
		(u.valueBytesMax == math.MaxInt || !state.Omitted && len(state.Value) <= u.valueBytesMax)
}
