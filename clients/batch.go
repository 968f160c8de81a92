package clients

import (
	"context"
	"errors"

	"github.com/epaxos/epaxos/internal/wire"
)

// Batch sends independent operations together. Each operation succeeds or fails by itself, and they take effect in
// any order. If you want to execute either all of them or none, use Txn. A Batch is not safe for concurrent use and
// can be sent only once.
//
// Up to 128 puts without a lease share one request, which is much cheaper. WithInFlight and observers count it once. If
// its outcome is unknown, their errors have the same request ID, and Client.Outcome returns no versions for it.
type Batch struct {
	client        *Client
	ctx           context.Context
	ops           []Op
	unsentFutures []*Future // operations that have been started and wait for the next flush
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
	results := make([]BatchResult, len(b.ops))
	for requests := b.groupIntoRequests(); len(requests) > 0; {
		requests = b.sendAndCollectResults(requests, results)
	}
	for i := range results {
		if results[i].Err != nil {
			return results, results[i].Err
		}
	}
	return results, nil
}

// batchRequest is one operation of a batch, or several puts that are sent as a transaction.
type batchRequest struct {
	opIndexes []int // in Batch.ops
	bytes     int   // of their keys and values
	future    *Future
}

// groupIntoRequests divides the operations into requests. Only puts are combined, because a transaction executes them
// alike and callers rarely need their results. Puts with a TTL do not share a request with those without, because a
// replica refuses them if it has no room for more timers.
func (b *Batch) groupIntoRequests() (requests []*batchRequest) {
	open := map[bool]*batchRequest{} // by whether its puts have a TTL
	hasCallerID := b.ctx.Value(requestIDKey{}) != nil
	for i := range b.ops {
		op := &b.ops[i].op
		bytes, hasTTL := len(op.Key)+len(op.Value), op.Expiry != wire.Expiry{}
		if op.Kind != wire.OpPut || !op.Lease.IsZero() || hasCallerID {
			requests = append(requests, &batchRequest{opIndexes: []int{i}})
			continue
		}
		r := open[hasTTL]
		if r == nil || len(r.opIndexes) == batchPutsMax || r.bytes+bytes > batchBytesMax {
			r = &batchRequest{}
			open[hasTTL], requests = r, append(requests, r)
		}
		r.opIndexes, r.bytes = append(r.opIndexes, i), r.bytes+bytes
	}
	return requests
}

// sendAndCollectResults sends requests and sets the results of their operations. If a transaction is refused for what
// it contains, such as a forbidden key, it returns a request for each of its puts, so that only the cause fails.
func (b *Batch) sendAndCollectResults(requests []*batchRequest, results []BatchResult) (again []*batchRequest) {
	for _, r := range requests {
		op := b.opOf(r)
		r.future = &Future{
			client: b.client, ctx: b.ctx, kind: wire.RequestCommand, batch: b,
			request: b.client.requestFor(op, isReadOnly(op)),
		}
		r.future.start()
	}
	b.flush()
	for _, r := range requests {
		own, reply, err := b.wait(r)
		for n, i := range r.opIndexes {
			switch {
			case err == nil:
				results[i].Result = publicResult(&own[n], reply)
			case len(r.opIndexes) > 1 && isRefusedForContent(err):
				again = append(again, &batchRequest{opIndexes: []int{i}})
			default:
				results[i].Err = err
			}
		}
	}
	return again
}

func (b *Batch) opOf(r *batchRequest) *wire.Op {
	if len(r.opIndexes) == 1 {
		return &b.ops[r.opIndexes[0]].op
	}
	txn := &wire.Op{Kind: wire.OpTxn, Then: make([]wire.Op, len(r.opIndexes))}
	txn.Marks = make([]wire.UndoMark, len(r.opIndexes))
	for n, i := range r.opIndexes {
		txn.Then[n] = b.ops[i].op
		txn.Marks[n].BeginsPart = true
	}
	return txn
}

// wait returns a result for each operation of a request.
func (b *Batch) wait(r *batchRequest) ([]wire.Result, Reply, error) {
	reply, err := r.future.Wait()
	if err != nil {
		return nil, reply, err
	}
	result, err := decodeResult(&reply, &b.ops[r.opIndexes[0]].op)
	if err != nil || len(r.opIndexes) == 1 {
		return []wire.Result{result}, reply, err
	}
	return result.Results, reply, checkResultCount(&result, len(r.opIndexes), reply.Replica)
}

func isRefusedForContent(err error) bool {
	if OutcomeOf(err) != NotApplied {
		return false
	}
	return errors.Is(err, ErrInvalid) || errors.Is(err, ErrForbidden) || errors.Is(err, ErrQuota)
}

func (b *Batch) flush() {
	unsent := b.unsentFutures
	b.unsentFutures = nil
	if !b.client.pool.enqueueAtCurrent(unsent...) {
		for _, f := range unsent {
			b.client.route(f)
		}
	}
}
