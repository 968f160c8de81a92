package clients

import (
	"context"

	"github.com/epaxos/epaxos/internal/wire"
)

// Batch sends independent operations together. Each operation succeeds or fails by itself, and they take effect in
// any order. If you want to execute either all of them or none, use Txn. A Batch is not safe for concurrent use and
// can be sent only once.
type Batch struct {
	client  *Client
	ctx     context.Context
	ops     []Op
	futures []*Future
	unsent  []*Future // operations that have been started and wait for the next flush
}

// BatchResult is the result of one operation of a Batch.
type BatchResult struct {
	Result
	Err error // an *Error, or nil
}

// Batch returns an empty batch. Nothing is sent until Batch.Do is called. The context applies to all operations of
// the batch.
func (c *Client) Batch(ctx context.Context) *Batch { return &Batch{client: c, ctx: ctx} }

// Add adds operations to the batch and returns it.
func (b *Batch) Add(ops ...Op) *Batch {
	b.ops = append(b.ops, ops...)
	return b
}

// Do sends the operations in a single write to the connection, as far as allowed by WithInFlight, and waits for all of
// them. The results are in the order in which the operations were added. The error is that of the first failed
// operation, or nil.
func (b *Batch) Do() ([]BatchResult, error) {
	for i := range b.ops {
		op := &b.ops[i].op
		f := &Future{client: b.client, ctx: b.ctx, kind: wire.RequestCommand, batch: b}
		f.request = requestFor(op, isReadOnly(op))
		b.futures = append(b.futures, f)
		f.start()
	}
	b.flush()
	results := make([]BatchResult, len(b.futures))
	var first error
	for i, f := range b.futures {
		reply, err := f.Wait()
		if err == nil {
			var result wire.Result
			if result, err = decodeResult(&reply, b.ops[i].op.Kind); err == nil {
				results[i].Result = publicResult(&result, reply)
			}
		}
		if results[i].Err = err; first == nil {
			first = err
		}
	}
	return results, first
}

func (b *Batch) flush() {
	held := b.unsent
	b.unsent = nil
	if !b.client.pool.enqueueAtCurrent(held...) {
		for _, f := range held {
			b.client.route(f)
		}
	}
}
