package wire

import (
	"github.com/epaxos/epaxos/epaxos"
)

// What a transaction tells a later undo about its operations (rule H16 of docs/internals/protocol). None of it changes
// what the operations do.

// UndoMark describes one operation of a transaction.
type UndoMark struct {
	// BeginsPart is set if an undo may take back this operation and the following ones without those before it.
	BeginsPart bool
	Undoes     ChangeID // the change that the operation takes back; zero unless an undo has sent it
}

// The history shows these names as the command of an undo and of the delete of a range. An undo must recognize both.
const (
	CommandUndo        = "undo"
	CommandDeleteRange = "del-range"
)

// ChangeID identifies a change of a key within one lineage of the cluster.
type ChangeID struct {
	Instance epaxos.InstanceID
	Index    uint32 // among the changes of the instance
}

// IsZero reports whether the ID names no change.
func (id ChangeID) IsZero() bool { return id.Instance.IsZero() }

// IsUndo reports whether a transaction takes changes back.
func (op *Op) IsUndo() bool { return len(op.Marks) > 0 && !op.Marks[0].Undoes.IsZero() }

// marks writes or reads the fields of a transaction that follow its branches.
func (c *coder) marks(txn *Op) {
	if !c.hasOptional(2, txn.Final || len(txn.Marks) > 0) {
		return
	}
	c.bool("final", &txn.Final)
	c.list("marks", &txn.Marks, OpsMax, (*coder).mark)
	c.require(txn.Final || len(txn.Marks) > 0, "marks", "they are empty")
	c.require(len(txn.Marks) == 0 || len(txn.Marks) == len(txn.Then), "marks", "there must be one for each operation")
}

func (c *coder) mark(m *UndoMark) {
	defer c.end(c.begin("mark"))
	c.bool("begins part", &m.BeginsPart)
	c.trailingChangeID(&m.Undoes)
}

// trailingChangeID writes or reads an ID at the end of a tuple. A writer omits it if it is zero.
func (c *coder) trailingChangeID(id *ChangeID) {
	if c.hasOptional(2, !id.IsZero()) {
		c.instance("instance", &id.Instance)
		c.uint("index", &id.Index)
	}
}
