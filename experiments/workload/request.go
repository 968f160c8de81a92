package workload

import (
	"fmt"

	"github.com/epaxos/epaxos/internal/wire"
)

// Update is the way in which a client changes a key.
type Update int

const (
	Put           Update = iota
	GetThenPut           // the read-modify-write of YCSB, which may lose updates
	CompareAndSet        // a get and a compare-and-set, repeated until nobody else has come between them
	Increment            // the replicas read and write the key in one command
)

// Request is what a client waits for: one operation, or several after each other.
type Request struct {
	Op wire.Op // the operation to send now

	update Update
	put    *wire.Op // the put that the current get prepares, or that the current compare-and-set performs
}

// NewRequest returns the request for an operation of a Source. A put is performed as update says.
func NewRequest(op wire.Op, update Update) Request {
	switch {
	case op.Kind != wire.OpPut || update == Put:
		return Request{Op: op}
	case update == Increment:
		return Request{Op: wire.Op{Kind: wire.OpIncrement, Key: op.Key, Delta: 1}}
	}
	return Request{Op: wire.Op{Kind: wire.OpGet, Key: op.Key}, update: update, put: &op}
}

// IsRead reports whether no operation of the request writes.
func (r *Request) IsRead() bool { return r.put == nil && r.Op.ReadsOnly() }

// Advance takes the encoded result of Op. If the request is not done, it sets Op to the next operation.
func (r *Request) Advance(encoded []byte) (done bool, err error) {
	if r.put == nil {
		return true, nil
	}
	result, err := wire.DecodeResult(encoded)
	switch key := r.put.Key; {
	case err != nil:
		return false, fmt.Errorf("update %q: %w", key, err)
	case result.Status == wire.OpCompareFailed:
		r.Op = wire.Op{Kind: wire.OpGet, Key: key}
	case r.Op.Kind != wire.OpGet:
		return true, nil
	case r.update == GetThenPut:
		r.Op = *r.put
	default:
		r.Op = wire.Op{Kind: wire.OpCompareAndSet, Key: key, Value: r.put.Value, Compares: []wire.Compare{
			{Key: key, Target: wire.CompareVersion, Relation: wire.Equal, Version: result.Version},
		}}
	}
	return false, nil
}
