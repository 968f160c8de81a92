package bench

import (
	"context"
	"errors"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
)

// Target executes operations for the clients of one region.
type Target interface {
	// Start starts an operation and calls done exactly once, possibly before it returns. It may block while the target
	// is at its limit. The target may modify the operation. Start must be safe for concurrent use.
	Start(ctx context.Context, op *wire.Op, done func(Answer))
}

// Answer is the result of an operation.
type Answer struct {
	FailureCause string          // why there is no response, as a label for tables; empty if the operation was executed
	Outcome      clients.Outcome // whether the operation took effect
	IsCommand    bool            // whether the operation needed an instance, so FastPath is valid
	FastPath     bool
	Forwarded    bool              // whether the home of a contended key has led the command
	Replica      clients.ReplicaID // the replica that has responded; 0 if it is unknown
	Result       wire.Result       // result of the state machine, if the operation was executed
	// Resolve looks up an unknown outcome. It is nil if that is impossible.
	Resolve func(context.Context) (clients.Outcome, error)
}

// Routing determines which replica serves the operations of a region, and how.
type Routing struct {
	Replica     clients.ReplicaID // the only replica to use; 0 selects the nearest
	Consistency clients.Consistency
}

// ClientTarget returns a Target that uses a client of the cluster.
func ClientTarget(c *clients.Client, routing Routing) Target { return &clientTarget{c, routing} }

type clientTarget struct {
	*clients.Client
	routing Routing
}

func (c *clientTarget) Start(ctx context.Context, op *wire.Op, done func(Answer)) {
	request := clients.Request{Payload: wire.AppendOp(nil, op), Replica: c.routing.Replica}
	if op.Kind == wire.OpGet {
		request.ReadOnly, request.Consistency = true, c.routing.Consistency
	}
	request.Done = func(reply clients.Reply, err error) { done(c.toAnswer(reply, err, request.ReadOnly)) }
	c.Client.Raw().Start(ctx, request)
}

func (c *clientTarget) toAnswer(reply clients.Reply, err error, readOnly bool) Answer {
	if err == nil {
		result, err := wire.DecodeResult(reply.Result)
		switch {
		case err != nil:
			return Answer{FailureCause: clients.CodeProtocol.String(), Outcome: clients.Applied}
		case result.Status != wire.OpOK:
			return Answer{FailureCause: "rejected by the state machine", Outcome: clients.NotApplied}
		}
		return Answer{
			Outcome: clients.Applied, IsCommand: !readOnly, FastPath: reply.Fast, Forwarded: reply.Home != 0,
			Replica: reply.Replica, Result: result,
		}
	}
	failed, ok := errors.AsType[*clients.Error](err)
	if !ok {
		return Answer{FailureCause: "other", Outcome: clients.Unknown}
	}
	a := Answer{FailureCause: failed.Code.String(), Outcome: failed.Outcome}
	if id := failed.Request; a.Outcome == clients.Unknown && !id.IsZero() {
		a.Resolve = func(ctx context.Context) (clients.Outcome, error) {
			resolution, err := c.Outcome(ctx, id)
			return resolution.Outcome, err
		}
	}
	return a
}
