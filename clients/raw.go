package clients

import (
	"context"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// Raw is the low-level interface of a Client. Do, Query and Start send opaque payloads, for clusters that run their own
// state machine instead of the key-value store.
//
// The other methods manage a session that outlives a process. One process opens the session and saves its ID. Another
// one sends requests with its own numbers (Request.ID, WithRequestID) or looks up their outcomes.
type Raw struct{ client *Client }

// Raw returns the methods for opaque payloads and for sessions that the caller manages.
func (c *Client) Raw() Raw { return Raw{c} }

// Do sends a payload that may change the state and waits for the response.
func (r Raw) Do(ctx context.Context, payload []byte) (Reply, error) {
	return r.Start(ctx, Request{Payload: payload}).Wait()
}

// Query sends a payload that only reads, and waits for the response. If the connection fails, the read is repeated,
// possibly at another replica. The read is linearizable unless specified otherwise by an option.
func (r Raw) Query(ctx context.Context, payload []byte, options ...ReadOption) (Reply, error) {
	return r.Start(ctx, Request{Payload: payload, ReadOnly: true}.With(options...)).Wait()
}

// With returns a request that only reads, with these options.
func (r Request) With(options ...ReadOption) Request {
	for _, option := range options {
		option.applyRead(&r)
	}
	return r
}

// Start starts an operation and returns without waiting for the response. It only blocks if WithInFlight operations
// are already in flight. The deadline is that of ctx, or WithTimeout if ctx has no deadline.
func (r Raw) Start(ctx context.Context, request Request) *Future {
	return r.client.startOperation(ctx, request, wire.RequestCommand)
}

// OpenSession opens a session that expires if KeepSession is not called for ttl, which is at most a day. It is not
// kept alive by this client.
func (r Raw) OpenSession(ctx context.Context, ttl time.Duration) (SessionID, error) {
	ttl = max(ttl, time.Millisecond)
	if err := checkTTL("session", ttl, sessionTTLMax); err != nil {
		return SessionID{}, err
	}
	op := wire.SessionOp{Kind: wire.SessionOpen, TTLMillis: uint64(ttl.Milliseconds())}
	result, err := r.client.createSessionOrLease(ctx, &op)
	return result.ID, err
}

// KeepSession keeps a session alive for another period of its TTL.
func (r Raw) KeepSession(ctx context.Context, id SessionID) error {
	return r.sessionOp(ctx, id, wire.SessionOp{Kind: wire.SessionKeepAlive})
}

// CheckpointSession allows the cluster to forget the requests of a session below a number. Call it when their results
// are known or not needed. A session remembers at most 8,192 requests, and rejects further
// ones.
func (r Raw) CheckpointSession(ctx context.Context, id SessionID, number uint64) error {
	return r.sessionOp(ctx, id, wire.SessionOp{Kind: wire.SessionCheckpoint, Number: number})
}

// CloseSession closes a session. The outcomes of its requests can then no longer be determined.
func (r Raw) CloseSession(ctx context.Context, id SessionID) error {
	_, _, err := r.client.doSessionOp(ctx, id, &wire.SessionOp{Kind: wire.SessionClose})
	return err
}

func (r Raw) sessionOp(ctx context.Context, id SessionID, op wire.SessionOp) error {
	_, result, err := r.client.doSessionOp(ctx, id, &op)
	if err == nil && result.NotFound {
		return &Error{Code: CodeSessionGone, Outcome: NotApplied, Detail: r.client.sessionGoneReason(id)}
	}
	return err
}
