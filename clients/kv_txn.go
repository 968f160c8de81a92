package clients

import (
	"context"
	"fmt"

	"github.com/epaxos/epaxos/internal/wire"
)

// Relation is the comparison operator of a condition.
type Relation uint8

// These are the possible relations. They compare bytes or numbers, and the existing value comes first: Less is true
// if the existing value is less than the given one.
const (
	Equal          = Relation(wire.Equal)
	NotEqual       = Relation(wire.NotEqual)
	Less           = Relation(wire.Less)
	Greater        = Relation(wire.Greater)
	LessOrEqual    = Relation(wire.LessOrEqual)
	GreaterOrEqual = Relation(wire.GreaterOrEqual)
)

// Compare is a condition on one key, or on a range of keys.
type Compare struct{ compare wire.Compare }

// CompareValue compares the value of a key bytewise: "10" is less than "9", see CompareNumber. If the key does not
// exist, only NotEqual is true.
func CompareValue(key string, relation Relation, value []byte) Compare {
	return Compare{wire.Compare{
		Key: []byte(key), Target: wire.CompareValue, Relation: wire.CompareRelation(relation), Value: value,
	}}
}

// CompareNumber compares the decimal value of a key, for example of a counter or a balance. A key that does not exist
// counts as 0. If the value is not a whole number, such as 9.50, the transaction fails with ErrWrongType, and neither
// branch runs.
func CompareNumber(key string, relation Relation, number int64) Compare {
	return Compare{wire.Compare{
		Key: []byte(key), Target: wire.CompareNumber, Relation: wire.CompareRelation(relation), Number: number,
	}}
}

// CompareVersion compares the version of a key, see Result.Version. It is 0 if the key does not exist.
func CompareVersion(key string, relation Relation, version uint64) Compare {
	return Compare{wire.Compare{
		Key: []byte(key), Target: wire.CompareVersion, Relation: wire.CompareRelation(relation), Version: version,
	}}
}

// CompareSize compares the length of the value of a key in bytes. It is 0 if the key does not exist.
func CompareSize(key string, relation Relation, bytes uint64) Compare {
	return Compare{wire.Compare{
		Key: []byte(key), Target: wire.CompareSize, Relation: wire.CompareRelation(relation), Version: bytes,
	}}
}

// Exists is true if the key exists.
func Exists(key string) Compare { return CompareVersion(key, Greater, 0) }

// Absent is true if the key does not exist.
func Absent(key string) Compare { return CompareVersion(key, Equal, 0) }

// CompareCount compares the number of keys in a span. It only reads as many keys as required to determine the result.
// If this is more than 4,096, the transaction returns ErrLimit.
func CompareCount(span Span, relation Relation, count uint64) Compare {
	return Compare{wire.Compare{
		Key: []byte(span.From), End: []byte(span.End),
		Target: wire.CompareCount, Relation: wire.CompareRelation(relation), Version: count,
	}}
}

// Empty is true if the span contains no key.
func Empty(span Span) Compare { return CompareCount(span, Equal, 0) }

// Op is an operation that can be used with Txn, Batch or Begin.
type Op struct{ op wire.Op }

// OpGet reads a key.
func OpGet(key string) Op { return Op{wire.Op{Kind: wire.OpGet, Key: []byte(key)}} }

// OpPut sets the value of a key, like Client.Put.
func OpPut(key string, value []byte, options ...PutOption) Op {
	return Op{putOp(wire.Op{Kind: wire.OpPut, Key: []byte(key), Value: value}, options)}
}

// OpDelete deletes a key.
func OpDelete(key string) Op { return Op{wire.Op{Kind: wire.OpDelete, Key: []byte(key)}} }

// OpIncrement adds delta to the decimal value of a key, like Client.Increment.
func OpIncrement(key string, delta int64) Op {
	return Op{wire.Op{Kind: wire.OpIncrement, Key: []byte(key), Delta: delta}}
}

// OpPutIfAbsent creates a key. If the key exists, Succeeded is false and the result describes the key.
func OpPutIfAbsent(key string, value []byte, options ...PutOption) Op {
	return Op{putOp(wire.Op{
		Kind: wire.OpCompareAndSet, Key: []byte(key), Value: value, Compares: []wire.Compare{Absent(key).compare},
	}, options)}
}

// OpAppend appends bytes to the value of a key. The values that result from all appends of a transaction must not
// exceed 256 KiB in total.
func OpAppend(key string, value []byte) Op {
	return Op{wire.Op{Kind: wire.OpAppend, Key: []byte(key), Value: value}}
}

// OpSwap sets the value of a key and returns the previous value.
func OpSwap(key string, value []byte, options ...PutOption) Op {
	return Op{putOp(wire.Op{Kind: wire.OpSwap, Key: []byte(key), Value: value}, options)}
}

// OpTake deletes a key and returns its last value.
func OpTake(key string) Op { return Op{wire.Op{Kind: wire.OpTake, Key: []byte(key)}} }

// OpAdd adds delta to the decimal value of a key, like Client.Add. Transactions that only add to this key do not
// interfere with each other on this key.
func OpAdd(key string, delta int64) Op {
	return Op{wire.Op{Kind: wire.OpAdd, Key: []byte(key), Delta: delta}}
}

// OpRange reads a range, like Client.Range. The keys are in Result.Page.
func OpRange(span Span, options ...RangeOption) Op {
	return Op{rangeOp(wire.OpRange, span, new(Request), options)}
}

// OpDeleteRange deletes a range, like Client.DeleteRange. The number of keys is in Result.Page. A transaction fails
// with ErrLimit if it cannot delete all of its ranges, which is the case beyond about 900 keys.
func OpDeleteRange(span Span) Op { return Op{rangeOp(wire.OpDeleteRange, span, nil, nil)} }

// OpDeletePage is like OpDeleteRange, but may only delete the first keys of the range. Result.Page.Next is then the key
// to continue with.
func OpDeletePage(span Span) Op {
	return Op{rangeOp(wire.OpDeleteRange, span, nil, []RangeOption{Limit(wire.ScanKeysMax)})}
}

// Txn builds a transaction. If all conditions are true, the operations of Then are executed, otherwise those of Else.
// All of this is a single atomic step. If one of the writes cannot be done, none takes effect, see OpError. An
// operation with a condition of its own, such as OpPutIfAbsent, is only skipped if that is false.
type Txn struct {
	client   *Client
	ctx      context.Context
	op       wire.Op
	snapshot *Snapshot // reads the state at this snapshot; nil for the current state
}

// Txn returns an empty transaction. Nothing is sent until Commit is called. A transaction can have 4,096
// conditions and 4,096 operations in each branch, of which 128 can be ranges. It can use 4,000 different keys with
// 512 KiB in total, and each branch can have 512 operations with a lease, whose keys have up to 512 KiB. It
// interferes with operations on all keys and ranges that are used in either branch.
//
// A transaction may read, write and return 8 MiB in total, or it fails with ErrOverBudget. If it writes, and reads or
// returns much more than it sends, it takes up to two more round trips. This begins at about 16 KiB, or
// at 256 short keys in its ranges, where each range after the first counts as 16. At a busy replica, it can begin at 2
// KiB for a transaction with few keys.
func (c *Client) Txn(ctx context.Context) *Txn {
	return &Txn{client: c, ctx: ctx, op: wire.Op{Kind: wire.OpTxn}}
}

// If adds conditions. They are evaluated in their order, until one is false. If there are none, Then is executed. If
// one cannot be evaluated, the transaction fails, see ConditionError.
func (t *Txn) If(compares ...Compare) *Txn {
	for _, compare := range compares {
		t.op.Compares = append(t.op.Compares, compare.compare)
	}
	return t
}

// Then adds operations to be executed if all conditions are true.
func (t *Txn) Then(ops ...Op) *Txn {
	for _, op := range ops {
		t.thenMarked(op, wire.UndoMark{})
	}
	return t
}

// Else adds operations to be executed if a condition is false.
func (t *Txn) Else(ops ...Op) *Txn {
	for _, op := range ops {
		t.op.Else = append(t.op.Else, op.op)
	}
	return t
}

// TxnResult is the result of a transaction.
type TxnResult struct {
	Succeeded bool     // whether all conditions were true
	Results   []Result // results of the executed operations, in their order
	Replica   ReplicaID
	Fast      bool
	Local     bool      // whether a local reader has served a transaction that only reads, see Reply.Local
	Home      ReplicaID // the replica that led the command for a contended key, see Reply.Home
}

// Commit sends the transaction and waits for its result. The options only apply if it only reads.
func (t *Txn) Commit(options ...ReadOption) (TxnResult, error) {
	if t.snapshot != nil {
		options = []ReadOption{t.snapshot}
	} else if !t.readOnly() {
		options = nil
	}
	result, reply, err := t.client.execute(t.ctx, &t.op, t.snapshot != nil || t.readOnly(), options...)
	if err != nil {
		return TxnResult{}, err
	}
	branch := t.op.Branch(result.Succeeded)
	if err := checkResultCount(&result, len(branch), reply.Replica); err != nil {
		return TxnResult{}, err
	}
	txn := TxnResult{
		Succeeded: result.Succeeded, Results: make([]Result, len(result.Results)),
		Replica: reply.Replica, Fast: reply.Fast, Local: reply.Local, Home: reply.Home,
	}
	for i := range result.Results {
		txn.Results[i] = publicResult(&result.Results[i], reply)
		if txn.Results[i].Omitted && branch[i].Kind == wire.OpCompareAndSet {
			txn.Results[i].Succeeded = false // a compare-and-set only returns a value if its condition was false
		}
	}
	return txn, partlyAppliedError(&t.op, &result, &reply)
}

// checkResultCount returns an error unless a transaction has a result for each operation, because callers index them.
func checkResultCount(txn *wire.Result, ops int, replica ReplicaID) error {
	if len(txn.Results) == ops {
		return nil
	}
	return &Error{
		Code: CodeProtocol, Outcome: Applied, Replica: replica,
		Detail: fmt.Sprintf("%d results for %d operations: does the replica run a key-value machine of this version?",
			len(txn.Results), ops),
	}
}

// Payload returns the encoded transaction, which can be passed to Raw.Start or kv.Machine.Footprint. This allows
// you to choose the request ID yourself or to send the transaction without waiting. Only Commit can decode the
// result.
func (t *Txn) Payload() []byte { return wire.AppendOp(nil, &t.op) }

func (t *Txn) readOnly() bool {
	for _, ops := range [][]wire.Op{t.op.Then, t.op.Else} {
		for i := range ops {
			if !isReadOnly(&ops[i]) {
				return false
			}
		}
	}
	return true
}
