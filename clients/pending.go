package clients

import (
	"context"

	"github.com/epaxos/epaxos/internal/wire"
)

// Pending is a key-value operation in flight. It is safe for concurrent use.
type Pending struct {
	future *Future
	kind   wire.OpKind
}

// Begin starts an operation and returns without waiting for the result. It only blocks if WithInFlight operations are
// already in flight, so that a fast caller cannot use up all memory. The options only apply to reads.
//
// Operations in flight may take effect in any order.
func (c *Client) Begin(ctx context.Context, op Op, options ...ReadOption) *Pending {
	request := c.requestFor(&op.op, isReadOnly(&op.op))
	if request.ReadOnly {
		for _, option := range options {
			option.applyRead(&request)
		}
	}
	return &Pending{c.Raw().Start(ctx, request), op.op.Kind}
}

// Done returns a channel that is closed when the operation has ended.
func (p *Pending) Done() <-chan struct{} { return p.future.Done() }

// Wait waits for the result. The error is nil or an *Error. It can be called more than once.
func (p *Pending) Wait() (Result, error) {
	reply, err := p.future.Wait()
	if err != nil {
		return Result{}, err
	}
	result, err := decodeResult(&reply, &wire.Op{Kind: p.kind})
	if err != nil {
		return Result{}, err
	}
	return publicResult(&result, reply), nil
}

// RequestID returns the ID that can be passed to Client.Outcome. It is zero if the operation does not have one.
func (p *Pending) RequestID() RequestID { return p.future.RequestID() }
