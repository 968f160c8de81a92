package redis

import (
	"maps"
	"math"
	"strconv"

	"github.com/epaxos/epaxos/clients"
)

const (
	// An increment that overflows must only fail its own invocation. A transaction cannot overflow within these bounds.
	overflowSafeValueMax = 1 << 62
	overflowSafeDeltaMax = overflowSafeValueMax / (2 * txnOpsMax)
)

// plan describes the remote keys of a batch.
type plan struct {
	remoteKeys map[string]*keyUse
	peekedKeys []string // keys that EPAXOS.PEEK reads from the nearest replica; other invocations at most add to them
}

// keyUse is what the invocations of a batch do with a key. The cluster executes their operations like Redis if the key
// satisfies some conditions beforehand. These are usually true. If not, the key has to be local.
type keyUse struct {
	hasRead, hasAdd, hasPeek bool
	hasNonAddWrite           bool // apart from additions
	hasIncrement             bool
	mustExist                bool
	hasDelete                bool
	mayOverflow              bool // whether a value or delta is outside the safe bounds
	largestWriteBytes        int  // size of the largest value that is written

	isWatched         bool
	stateAtWatch      watchedKey
	isWatchedAfterUse bool // whether a transaction watches the key after another invocation has written or watched it

	valueReturnCount, expiryChangeCount int // operations that return the value, and that change its expiry
	valueBytesMax                       int // limit for the value, if there are such operations
}

// newPlan makes all keys local whose operations the cluster cannot execute, and returns the plan for the others.
func (b *batch) newPlan() (*plan, error) {
	p := &plan{remoteKeys: b.collectUses()}
	p.assignValueLimits(b)
	conditionCount, opCount := 2*len(b.declaredLocalKeys), len(b.declaredLocalKeys)
	for key, use := range p.remoteKeys {
		if use.invalidatesConditions() {
			b.declaredLocalKeys[key] = true
			delete(p.remoteKeys, key)
		} else if use.peeksOutsideTxn() {
			p.peekedKeys = append(p.peekedKeys, key)
			if !use.hasAdd {
				delete(p.remoteKeys, key)
			}
		}
		conditionCount += max(len(use.conditions(key))+1, 2)
	}
	for inv := range b.invocations() {
		for _, o := range inv.ops {
			opCount += int(boolToInt(p.remoteKeys[o.key] != nil))
		}
	}
	if len(p.remoteKeys) == 0 || max(conditionCount, opCount) <= txnOpsMax {
		return p, nil
	}
	if b.canSplit() {
		return nil, errMustSplitBatch
	}
	b.declaredLocalKeys.addAll(maps.Keys(p.remoteKeys))
	return &plan{}, nil
}

// collectUses returns the use of each key that is not local.
func (b *batch) collectUses() map[string]*keyUse {
	uses := map[string]*keyUse{}
	for inv := range b.invocations() {
		for _, key := range inv.keys {
			if !b.declaredLocalKeys[key] && uses[key] == nil {
				uses[key] = &keyUse{valueBytesMax: math.MaxInt}
			}
		}
		for key, w := range inv.watchedKeys {
			if use := uses[key]; use != nil {
				use.isWatchedAfterUse = use.isWatched || use.hasNonAddWrite || use.hasAdd
				use.isWatched, use.stateAtWatch = true, w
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
	u.hasRead = u.hasRead || o.kind == opGet
	u.hasAdd = u.hasAdd || o.kind == opAdd
	u.hasPeek = u.hasPeek || o.kind == opPeek
	u.hasNonAddWrite = u.hasNonAddWrite || o.isWrite() && o.kind != opAdd
	u.hasIncrement = u.hasIncrement || o.kind == opIncrement
	u.mustExist = u.mustExist || o.kind == opPutIfPresent
	u.hasDelete = u.hasDelete || o.kind == opDelete
	hasLargeDelta := o.delta > overflowSafeDeltaMax || o.delta < -overflowSafeDeltaMax
	u.mayOverflow = u.mayOverflow || hasLargeDelta || isNearOverflow(o.value)
	u.largestWriteBytes = max(u.largestWriteBytes, len(o.value))
	u.valueReturnCount += int(boolToInt(o.needsOldValue || !o.isWrite()))
	u.expiryChangeCount += int(boolToInt(o.kind == opExpire))
}

func isNearOverflow(value []byte) bool {
	if len(value) < 19 || len(value) > intBytesMax || value[0] > '9' {
		return false
	}
	n, err := strconv.ParseInt(string(value), 10, 64)
	return err == nil && (n >= overflowSafeValueMax || n <= -overflowSafeValueMax)
}

// peeksOutsideTxn reports whether EPAXOS.PEEK must keep the key out of the transaction. If the transaction reads or
// writes it anyway, EPAXOS.PEEK acts like GET.
func (u *keyUse) peeksOutsideTxn() bool {
	return u.hasPeek && !u.hasRead && !u.hasNonAddWrite && !u.isWatched
}

// assignValueLimits sets valueBytesMax for all keys, and reserves memory for the values that they may return.
func (p *plan) assignValueLimits(b *batch) {
	returnedCount, copiedCount := 0, 0
	for _, use := range p.remoteKeys {
		if use.peeksOutsideTxn() {
			use.valueReturnCount = 0
		}
		returnedCount, copiedCount = returnedCount+use.valueReturnCount, copiedCount+use.expiryChangeCount
	}
	returnedBytes := min(returnedCount*returnedValueBytesMax, txnReturnedBytesMax)
	b.resultMemory.Set(0)
	if !b.resultMemory.TryGrow(returnedBytes) {
		returnedBytes = 0
	}
	for _, use := range p.remoteKeys {
		if use.valueReturnCount > 0 {
			use.valueBytesMax = returnedBytes / returnedCount
		}
		if use.expiryChangeCount > 0 {
			use.valueBytesMax = min(use.valueBytesMax, expiryCopyBytesMax/copiedCount)
		}
	}
}

// invalidatesConditions reports whether one operation may make a condition of another one false. The cluster only
// checks them before the first operation.
func (u *keyUse) invalidatesConditions() bool {
	deletesRequiredKey := u.mustExist && u.hasDelete
	incrementMayOverflow := u.hasIncrement && u.mayOverflow
	return u.isWatchedAfterUse || deletesRequiredKey || incrementMayOverflow || u.largestWriteBytes > u.valueBytesMax
}

func (u *keyUse) conditions(key string) (all []clients.Compare) {
	if u.isWatched {
		all = append(all, u.stateAtWatch.condition(key))
	}
	if u.mustExist {
		all = append(all, clients.Exists(key))
	}
	if u.hasIncrement {
		all = append(all, clients.CompareNumber(key, clients.Less, overflowSafeValueMax),
			clients.CompareNumber(key, clients.Greater, -overflowSafeValueMax))
	}
	if u.valueBytesMax < math.MaxInt {
		all = append(all, clients.CompareSize(key, clients.LessOrEqual, uint64(u.valueBytesMax)))
	}
	return all
}

// satisfiedBy reports whether the conditions are known to be true for a state of the key.
func (u *keyUse) satisfiedBy(state clients.Result) bool {
	if u.hasIncrement {
		if n, err := intOf(state); err != nil || n >= overflowSafeValueMax || n <= -overflowSafeValueMax {
			return false
		}
	}
	return (!u.isWatched || state.Version == u.stateAtWatch.version) && (!u.mustExist || state.Found) &&
		(u.valueBytesMax == math.MaxInt || !state.Omitted && len(state.Value) <= u.valueBytesMax)
}
