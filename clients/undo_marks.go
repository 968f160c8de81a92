package clients

import "github.com/epaxos/epaxos/internal/wire"

// What a write can tell a later undo (rule H16). None of it changes what the write does.

// Final makes sure that no undo takes the transaction back. Use it if the caller acts on the result outside the store,
// for example by printing a serial number on an invoice. The steps of locks and jobs, and all writes of keys with a
// lease, are final without it.
func (t *Txn) Final() *Txn {
	t.op.Final = true
	return t
}

// ThenSeparately is like Then, for operations that only share the transaction to save a request. An undo may take them
// back, together with those that Then adds afterwards, and leave the others.
func (t *Txn) ThenSeparately(ops ...Op) *Txn {
	for i, op := range ops {
		t.thenMarked(op, wire.UndoMark{BeginsPart: i == 0})
	}
	return t
}

// thenMarked adds an operation with a mark. Once a transaction has marks, it has one for each operation of Then.
func (t *Txn) thenMarked(op Op, mark wire.UndoMark) {
	t.op.Then = append(t.op.Then, op.op)
	if mark == (wire.UndoMark{}) && len(t.op.Marks) == 0 {
		return
	}
	for len(t.op.Marks) < len(t.op.Then)-1 {
		t.op.Marks = append(t.op.Marks, wire.UndoMark{})
	}
	t.op.Marks = append(t.op.Marks, mark)
}

type asLock struct{ ttl PutOption }

func (l asLock) applyPut(op *wire.Op) {
	l.ttl.applyPut(op)
	op.Expiry.IsLock = op.Expiry.TTLMillis > 0
}

// AsLock is for a lock that is a key with a TTL, as in Redis: PutIfAbsent(ctx, key, id, AsLock(WithTTL(ttl))). No undo
// takes back this put, or any other change of the key until it has lost its TTL.
func AsLock(ttl PutOption) PutOption { return asLock{ttl} }
