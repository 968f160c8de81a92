package kv

import (
	"slices"

	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// What the machine tells history and undo about its changes (rule H16 of docs/internals/protocol): the name of the
// operation, which changes belong together, and which are final: somebody may have acted on them, so that they cannot
// be undone.

// commandNames are the names of the operations in history. They are the same as on the command line.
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
	wire.OpTakeDue:       "job",
}

// labelRequest labels the changes of a request.
func (e *executor) labelRequest(op *wire.Op) {
	e.label = execution.Label{Command: commandNames[op.Kind], Final: op.Final}
	if op.IsUndo() {
		e.label.Command = wire.CommandUndo
	}
	e.hasPartPerDeletedKey = op.Kind == wire.OpDeleteRange
	e.view.Label(e.label)
}

// beginBranch notes whether a branch of a transaction consists only of range deletes with a limit. Such a page can end
// at any key, so its keys do not belong together, and an undo can bring back each of them separately.
func (e *executor) beginBranch(branch []wire.Op) {
	isNoPage := func(op wire.Op) bool { return op.Kind != wire.OpDeleteRange || op.Limit == 0 }
	e.hasPartPerDeletedKey = !slices.ContainsFunc(branch, isNoPage)
}

// applyMark labels the changes of the next operation of a transaction.
func (e *executor) applyMark(mark *wire.UndoMark) {
	if mark.BeginsPart {
		e.label.Part++
	}
	e.label.Undoes = execution.ChangeID(mark.Undoes)
	e.view.Label(e.label)
}

// labelDeletedRangeKey labels the next key that the delete of a range removes. Unlike in write, a lock does not make
// the change final. So an undo also brings back the locks and the running jobs that were deleted with their prefix.
func (e *executor) labelDeletedRangeKey() {
	if e.hasPartPerDeletedKey {
		e.label.Part++
		e.view.Label(e.label)
	}
}

// write stores after as the state of a key, or deletes the key if after.found is false. A change of a lock is labelled
// final, because a client may have acted on it, unless the request is itself an undo, which has checked that already.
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
