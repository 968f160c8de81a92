package kv

import (
	"slices"

	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// What the machine tells history and undo about its changes (rule H16 of docs/internals/protocol): the name of the
// operation, which changes belong together, and which of them somebody may have acted on.

// commandNames are those that the command line uses.
var commandNames = [wire.OpKindMax + 1]string{
	wire.OpPut:           "put",
	wire.OpDelete:        "del",
	wire.OpCompareAndSet: "cas",
	wire.OpIncrement:     "incr",
	wire.OpTxn:           "txn",
	wire.OpAppend:        "append",
	wire.OpAdd:           "add",
	wire.OpSwap:          "swap",
	wire.OpTake:          "take",
	wire.OpDeleteRange:   wire.CommandDeleteRange,
	wire.OpExpire:        "expire",
	wire.OpEnqueue:       "enqueue",
	wire.OpTakeJob:       "job",
	wire.OpMoveJob:       "job",
	wire.OpExtendJob:     "job",
}

// beginRequest labels the changes of a request.
func (e *executor) beginRequest(op *wire.Op) {
	e.label = execution.Label{Command: commandNames[op.Kind], Final: op.Final}
	if op.IsUndo() {
		e.label.Command = wire.CommandUndo
	}
	e.hasPartPerDeletedKey = op.Kind == wire.OpDeleteRange
	e.view.Label(e.label)
}

// beginBranch notes whether a transaction only deletes pages, which may end at any key.
func (e *executor) beginBranch(branch []wire.Op) {
	isNoPage := func(op wire.Op) bool { return op.Kind != wire.OpDeleteRange || op.Limit == 0 }
	e.hasPartPerDeletedKey = !slices.ContainsFunc(branch, isNoPage)
}

// applyMark labels the changes of the next operation of a transaction.
func (e *executor) applyMark(mark *wire.Mark) {
	if mark.BeginsPart {
		e.label.Part++
	}
	e.label.Undoes = execution.ChangeID(mark.Undoes)
	e.view.Label(e.label)
}

// beginRangeKey labels the next key that the delete of a range removes. It is never final because of that key, so an
// undo also brings back the locks and the running jobs that were deleted with their prefix.
func (e *executor) beginRangeKey() {
	if e.hasPartPerDeletedKey {
		e.label.Part++
		e.view.Label(e.label)
	}
}

// write sets a key, or deletes it unless it is found afterwards. Somebody relies on each change of a lock, so that is
// final. An undo has checked for itself that nobody does.
func (e *executor) write(key []byte, before, after *keyState) {
	isFinal := (before.isLock || after.isLock) && e.label.Undoes == execution.ChangeID{}
	if isFinal {
		final := e.label
		final.Final = true
		e.view.Label(final)
	}
	if after.found {
		e.view.Put(string(key), after.encode())
	} else {
		e.view.DeleteWithTombstone(string(key), encodeTombstone(after.version))
	}
	if isFinal {
		e.view.Label(e.label)
	}
}
