package kv

import (
	"errors"

	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// transaction executes one of the two branches. An operation sees the effects of the previous ones. If a condition
// cannot be evaluated or a write cannot be done, the transaction fails, and Apply undoes it (rule X18).
func (e *executor) transaction(txn *wire.Op) wire.Result {
	result := wire.Result{Status: wire.OpOK, Succeeded: true}
	for i := 0; i < len(txn.Compares) && result.Succeeded; i++ {
		holds, status := e.evaluateCondition(&txn.Compares[i])
		if status != wire.OpOK {
			return e.conditionFailure(status, i)
		}
		result.Succeeded = holds
	}
	branch := txn.Branch(result.Succeeded)
	level := e.view.FormatLevel()
	if level < wire.FormatOfAtomicWrites && !e.attachToLeases(branch) {
		return wire.Result{Status: wire.OpLimitExceeded}
	}
	e.beginBranch(branch)
	result.Results = make([]wire.Result, len(branch))
	for i := range branch {
		op, r := &branch[i], &result.Results[i]
		if op.Kind == wire.OpTxn {
			e.fail(errors.New("kv: a transaction inside a transaction was admitted"))
			break
		}
		if result.Succeeded && len(txn.Marks) > 0 {
			e.applyMark(&txn.Marks[i])
		}
		*r = e.apply(op)
		if e.resultBytes+len(r.Value) > e.resultBytesMax {
			r.Status, r.Value = wire.OpResultTooLarge, nil
		}
		e.resultBytes += len(r.Value)
		switch failure := op.FailureInTxn(r); {
		case failure == wire.OpOK:
		case level >= wire.FormatOfAtomicWrites:
			return wire.UndoneTxnResult(failure, result.Succeeded, i)
		case level != wire.FormatFirst && r.Status == wire.OpResultTooLarge && op.Kind != wire.OpIncrement:
			e.view.Undo()
			return wire.Result{Status: wire.OpLimitExceeded}
		}
	}
	return result
}

// attachToLeases adds the keys of all unconditional puts to the lists of their leases, and returns false if one is
// full. Below format level 3, a transaction does this before it writes anything. Additional keys in a list are harmless
// (rule T2).
func (e *executor) attachToLeases(ops []wire.Op) bool {
	for i := range ops {
		op := &ops[i]
		alwaysAttaches := !op.Lease.IsZero() && op.Kind != wire.OpCompareAndSet
		if alwaysAttaches && e.view.Attach(op.Lease, string(op.Key)) == execution.LeaseFull {
			return false
		}
	}
	return true
}

// evaluateCondition reports whether a condition is true. Any status but OpOK says why it is neither true nor false.
func (e *executor) evaluateCondition(c *wire.Compare) (holds bool, status wire.OpStatus) {
	if c.Target == wire.CompareCount {
		escaping, compare := *e, *c // only the copies escape to the heap, as in applyRange
		holds, known := escaping.evaluateCount(&compare)
		*e = escaping
		if !known {
			return false, wire.OpLimitExceeded
		}
		return holds, wire.OpOK
	}
	rec := e.loadForCompare(c.Key, c)
	if c.Target == wire.CompareNumber && e.hasStrictConditions() {
		if _, isNumber := rec.number(); !isNumber {
			return false, wire.OpWrongType
		}
	}
	return rec.satisfies(c), wire.OpOK
}

// conditionFailure returns the result of a transaction whose condition i could not be evaluated. Below
// wire.FormatOfStrictConditions, it does not name the condition: sessions record results, so a replay must compute
// the same bytes as the program that has executed it before.
func (e *executor) conditionFailure(status wire.OpStatus, i int) wire.Result {
	result := wire.Result{Status: status}
	if e.hasStrictConditions() {
		result.FailedCondition = uint64(i) + 1
	}
	return result
}

func (e *executor) hasStrictConditions() bool {
	return e.view.FormatLevel() >= wire.FormatOfStrictConditions
}
