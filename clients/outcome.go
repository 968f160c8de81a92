package clients

import (
	"context"
	"errors"

	"github.com/epaxos/epaxos/internal/wire"
)

// Resolution is the outcome of a request that was unknown before.
type Resolution struct {
	// Outcome is Applied or NotApplied, and final. It is Unknown if it can no longer be determined, because the session
	// expired or was closed, or because the request has been forgotten.
	Outcome Outcome
	// Result is the response of the state machine to an applied request. It is nil if it is no longer available.
	Result []byte
}

// Value decodes Result as a result of the key-value machine.
func (r Resolution) Value() (Result, error) {
	result, err := wire.DecodeResult(r.Result)
	if err != nil {
		return Result{}, &Error{Code: CodeProtocol, Outcome: r.Outcome, Detail: err.Error(), causes: []error{err}}
	}
	return publicResult(&result, Reply{}), nil
}

// Outcome determines whether a request took effect. The ID can be taken from Error.Request, Future.RequestID or
// Pending.RequestID, even if they belong to another client. If the request has not been executed yet, Outcome prevents
// its execution for good. A client that is still waiting for it receives an error. Thus, the result is final.
//
// Outcome is as expensive as a write. If the outcome can no longer be determined, ErrSessionExpired or
// ErrOutcomeForgotten is returned. ErrSessionFull means that the session needs a checkpoint first. After other errors,
// you can try again. For requests of other clients, the outcome is available until their session expires or deletes
// their records in a checkpoint. For its own requests, this client remembers an unknown outcome for at least 250
// further requests, or 8 MiB of their results, unless its user reaches the limit for recorded results
// (CodeTooManyRecords). At twice that limit, only an administrator can settle a request that has no record. For other
// users, Outcome tries again until the context ends. If the request is this client's own, it also makes a checkpoint,
// which may forget unknown outcomes. If an error says "not applied", it means this call, and not the request.
func (c *Client) Outcome(ctx context.Context, id RequestID) (Resolution, error) {
	if id.IsKeyed() {
		return Resolution{Outcome: Unknown}, invalidError(errHasIdempotencyKey)
	}
	for {
		outcome, checkpointed := c.session.lookupOutcome(id)
		if outcome != 0 {
			return Resolution{Outcome: outcome}, nil
		}
		op := wire.SessionOp{Kind: wire.SessionSettle, Number: id.Number}
		_, result, err := c.doSessionOp(ctx, id.Session, &op)
		switch {
		case err != nil:
			return Resolution{Outcome: Unknown}, err
		case result.NotFound:
			c.session.markExpired(id.Session)
			return Resolution{Outcome: Unknown}, unknownOutcomeError(id, CodeSessionGone, c.sessionGoneReason(id.Session))
		case result.Outcome == wire.OutcomeApplied, result.Outcome == wire.OutcomeNotApplied:
			c.session.markResolved(id)
			return Resolution{Outcome: Outcome(result.Outcome), Result: result.Result}, nil
		case id.Number >= result.Session.Floor: // a late copy could still be executed after a checkpoint
			return Resolution{Outcome: Unknown}, unknownOutcomeError(id, CodeSessionWindow,
				"the session is full, and has not accepted the request so far: make a checkpoint, and ask again")
		case checkpointed == nil:
			return Resolution{Outcome: Unknown}, unknownOutcomeError(id, CodeSessionCovered,
				"the session has forgotten the request")
		}
		select { // a checkpoint in flight has deleted the record, and its result may contain the outcome
		case <-checkpointed:
		case <-ctx.Done():
			return Resolution{Outcome: Unknown}, ctx.Err()
		}
	}
}

// sessionGoneReason explains why a session does not exist on the cluster.
func (c *Client) sessionGoneReason(id SessionID) string {
	if !id.InLineage(c.pool.lineage()) {
		return "it never existed, or belongs to an earlier lineage of the cluster, which has since been restored from a " +
			"snapshot"
	}
	return "it expired, was closed, or never existed"
}

func unknownOutcomeError(id RequestID, code Code, detail string) *Error {
	return &Error{Code: code, Outcome: Unknown, Request: id, Detail: detail}
}

// doSessionOp executes an operation on a session. It may be executed more than once.
func (c *Client) doSessionOp(
	ctx context.Context, id SessionID, op *wire.SessionOp,
) (*Future, wire.SessionResult, error) {
	f := &Future{
		client: c, ctx: ctx, request: Request{Payload: wire.AppendSessionOp(nil, op)}, kind: wire.RequestSession,
		maintainsSession: op.Kind == wire.SessionKeepAlive || op.Kind == wire.SessionCheckpoint,
	}
	f.id.Store(&RequestID{Session: id})
	f.start()
	reply, err := f.Wait()
	if err != nil {
		return f, wire.SessionResult{}, err
	}
	result, err := wire.DecodeSessionResult(reply.Result)
	if err != nil {
		return f, wire.SessionResult{}, &Error{
			Code: CodeProtocol, Outcome: Unknown, Replica: reply.Replica,
			Detail: "malformed session result: " + err.Error(), causes: []error{err},
		}
	}
	return f, result, nil
}

// createSessionOrLease executes an operation that creates a session or a lease.
func (c *Client) createSessionOrLease(ctx context.Context, op *wire.SessionOp) (wire.SessionResult, error) {
	f, result, err := c.doSessionOp(ctx, SessionID{}, op)
	if err == nil && result.NotFound { // the random ID was already taken
		err = protocolError(ReplicaID(f.lastReplica.Load()), errors.New("the replica has not created a session"))
	}
	return result, err
}

// SessionID returns the ID of the session that is used for the writes of this client. It is zero before the first
// write.
func (c *Client) SessionID() SessionID {
	c.session.mu.Lock()
	defer c.session.mu.Unlock()
	return c.session.id
}

// ReadToken returns a token that covers all writes and reads of this client.
func (c *Client) ReadToken() ReadToken {
	c.readTokenMu.Lock()
	defer c.readTokenMu.Unlock()
	return c.readToken.clone()
}

// AdvanceReadToken makes session reads of this client include all writes that a token covers.
func (c *Client) AdvanceReadToken(t ReadToken) {
	c.readTokenMu.Lock()
	c.readToken.merge(t.token)
	c.readTokenMu.Unlock()
}

// mergeResponseToken merges the token of a response into the client's read token. A malformed token is ignored, because
// the response is still valid.
func (c *Client) mergeResponseToken(token []byte) {
	if len(token) == 0 {
		return
	}
	t, err := wire.DecodeReadToken(token)
	if err != nil {
		return
	}
	c.readTokenMu.Lock()
	if c.pool.currentHasLineage(t.LineageID) && t.LineageID < c.readToken.token.LineageID {
		c.readToken = ReadToken{} // the later lineage has turned out to be that of a removed replica
	}
	c.readToken.token.Merge(t)
	c.readTokenMu.Unlock()
}
