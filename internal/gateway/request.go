package gateway

import (
	"errors"
	"fmt"
	"maps"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// request is a request that the proposer is processing. It may outlive its connection, and must not keep it in memory.
type request struct {
	gateway       *Gateway
	user          *user
	conn          atomic.Pointer[conn] // set while the request is in conn.openRequests
	id            uint64
	resource      resource // requests or watches
	arrivedAt     time.Time
	deadline      time.Time
	bytes         int // how much it holds of its memoryResource
	requestsAhead int // requests of the same user that were open when it arrived
	isAnswered    atomic.Bool
}

func (c *conn) handleRequest(r *wire.ClientRequest) error {
	switch r.Kind {
	case wire.RequestCommand, wire.RequestControl, wire.RequestSnapshotPart, wire.RequestSession, wire.RequestRead,
		wire.RequestWatch, wire.RequestExtendSnapshot, wire.RequestListSessions, wire.RequestSlowLog, wire.RequestInFlight,
		wire.RequestHistory, wire.RequestPurgeHistory, wire.RequestStaleBackupPart, wire.RequestConfirmPurge:
		return c.submit(r)
	case wire.RequestStatus:
		c.reply(r.ID, c.statusResponse())
	case wire.RequestPing:
		c.reply(r.ID, wire.ClientResponse{Code: wire.CodeOK, Outcome: wire.OutcomeApplied})
	default:
		c.reply(r.ID, wire.ClientResponse{
			Code: wire.CodeInvalid, Outcome: wire.OutcomeNotApplied,
			Detail: fmt.Sprintf("this replica does not support requests of kind %d: upgrade it", r.Kind),
		})
	}
	return nil
}

func (c *conn) statusResponse() wire.ClientResponse {
	if c.gateway.config.Status == nil {
		return wire.ClientResponse{
			Code: wire.CodeInvalid, Outcome: wire.OutcomeNotApplied, Detail: "this replica provides no status",
		}
	}
	status := c.gateway.config.Status(c.user.name)
	return wire.ClientResponse{Code: wire.CodeOK, Outcome: wire.OutcomeApplied, Result: status}
}

// submit admits a request and passes it to the proposer, or rejects it. It only returns an error if a request ID is
// used twice, because it would then be impossible to match the responses.
func (c *conn) submit(r *wire.ClientRequest) error {
	g := c.gateway
	now := time.Now()
	timeout := g.config.RequestTimeout
	if r.TimeoutMicros != 0 && r.TimeoutMicros < uint64(timeout.Microseconds()) {
		timeout = time.Duration(r.TimeoutMicros) * time.Microsecond
	}
	opened := &request{
		gateway: g, user: c.user, id: r.ID, resource: requests, arrivedAt: now, deadline: now.Add(timeout),
		bytes: requestOverheadBytes + len(r.Payload) + len(r.Token),
	}
	if r.Kind == wire.RequestWatch {
		opened.resource = watches
	}

	c.mu.Lock()
	if _, twice := c.openRequests[r.ID]; twice {
		c.mu.Unlock()
		return malformed(fmt.Errorf("request ID %d is already in use", r.ID))
	}
	if err := c.admitRequest(opened, r); err != nil {
		c.mu.Unlock()
		c.refuse(r.ID, err)
		return nil
	}
	c.openRequests[r.ID] = opened
	opened.conn.Store(c)
	if c.earliestDeadline.IsZero() || opened.deadline.Before(c.earliestDeadline) {
		c.earliestDeadline = opened.deadline
	}
	c.mu.Unlock()

	g.config.Proposer.Propose(Request{
		ClientRequest: *r, Client: c.clientLabel, User: c.user.name, CertIssuedAt: c.certIssuedAt,
		Deadline: opened.deadline, ClientNotReading: opened.clientNotReading, Reserve: opened.reserveMemory,
	}, opened.done)
	return nil
}

// clientNotReading reports whether the client is not going to read a response soon. Any goroutine can call it.
func (c *conn) clientNotReading() bool {
	return c.discardsOutput.Load() || c.unsentBytes.Load() > int64(c.gateway.config.OutboxBytesMax/4)
}

// clientNotReading implements Request.ClientNotReading.
func (r *request) clientNotReading() bool {
	c := r.conn.Load()
	return c == nil || c.clientNotReading()
}

// memoryResource returns the resource for which the memory of the request counts.
func (r *request) memoryResource() resource {
	if r.resource == watches {
		return watchBytes
	}
	return requestBytes
}

// reserveMemory implements Request.Reserve.
func (r *request) reserveMemory(bytes int) error {
	err := r.gateway.shares.take(r.user.name, r.memoryResource(), bytes)
	if err == nil {
		r.bytes += bytes
	}
	return err
}

var errDraining = errors.New("the replica is shutting down: use another one")

// admitRequest takes the user's shares for a request, or returns the reason to refuse it. mu must be held.
func (c *conn) admitRequest(r *request, sent *wire.ClientRequest) error {
	g, user := c.gateway, c.user.name
	switch {
	case c.state != connOpen || g.draining.Load():
		return errDraining
	case len(c.openRequests) >= g.config.RequestsPerConnMax:
		return fmt.Errorf("this connection already has %d requests in flight", len(c.openRequests))
	case c.clientNotReading():
		return fmt.Errorf("the client has not read %d bytes of responses", c.unsentBytes.Load())
	case r.resource == requests:
		r.requestsAhead = g.shares.used(user, requests)
		err := c.user.checkQueueDelay(r.requestsAhead, r.deadline.Sub(r.arrivedAt))
		if err != nil && !isKeepAliveOrCheckpoint(sent) {
			return err
		}
	}
	if err := g.shares.take(user, r.resource, 1); err != nil {
		return err
	}
	if err := g.shares.take(user, r.memoryResource(), r.bytes); err != nil {
		g.shares.release(user, r.resource, 1)
		return err
	}
	g.openRequestCount.Add(1)
	g.wakeTimer()
	return nil
}

// isKeepAliveOrCheckpoint reports whether a request is a keep-alive or a checkpoint. These do not wait behind other
// requests.
func isKeepAliveOrCheckpoint(r *wire.ClientRequest) bool {
	if r.Kind != wire.RequestSession {
		return false
	}
	op, err := wire.DecodeSessionOp(r.Payload)
	return err == nil && (op.Kind == wire.SessionKeepAlive || op.Kind == wire.SessionCheckpoint)
}

// refuse rejects a request without passing it to the proposer: as unavailable while draining, and otherwise as
// overloaded. The client may retry.
func (c *conn) refuse(id uint64, reason error) {
	code := wire.CodeOverloaded
	if errors.Is(reason, errDraining) {
		code = wire.CodeUnavailable
	}
	c.reply(id, wire.ClientResponse{Code: code, Outcome: wire.OutcomeNotApplied, Retryable: true, Detail: reason.Error()})
	c.gateway.config.OnRequestRefused(code)
}

// done receives the proposer's response. Only the first call has an effect. If the deadline has passed, the client
// has already received a response, and we only release what the request holds.
func (r *request) done(response wire.ClientResponse) {
	if r.isAnswered.Swap(true) {
		return
	}
	g := r.gateway
	g.shares.release(r.user.name, r.resource, 1)
	g.shares.release(r.user.name, r.memoryResource(), r.bytes)
	if r.resource == requests && (response.Code == wire.CodeOK || response.Code == wire.CodeTimeout) {
		timeout := r.deadline.Sub(r.arrivedAt)
		r.user.updateServiceTime(r.requestsAhead, time.Since(r.arrivedAt), timeout, g.config.IsCongested())
	}
	c := r.conn.Load()
	if c == nil {
		g.openRequestCount.Add(-1)
		return
	}
	c.mu.Lock()
	if c.openRequests[r.id] == r {
		c.detachRequest(r)
		c.enqueueResponse(r.id, response)
	}
	c.shrinkOpenRequests()
	g.openRequestCount.Add(-1) // after the response is queued, so that Drain does not return before that
	c.mu.Unlock()
	c.wakeWriter()
}

// detachRequest removes a request from openRequests, so that a later answer of the proposer is not sent. mu must be
// held.
func (c *conn) detachRequest(r *request) {
	c.openRequestsPeak = max(c.openRequestsPeak, len(c.openRequests))
	delete(c.openRequests, r.id)
	r.conn.Store(nil)
}

// shrinkOpenRequests copies openRequests to a new map if it is mostly empty. A Go map keeps the memory of its largest
// size, and no limit counts that. mu must be held.
func (c *conn) shrinkOpenRequests() {
	const peakMin = 512 // a smaller map fits into ConnMemoryBytes
	if c.openRequestsPeak >= peakMin && len(c.openRequests) < c.openRequestsPeak/8 {
		c.openRequests, c.openRequestsPeak = maps.Collect(maps.All(c.openRequests)), 0
	}
}

func (c *conn) reply(id uint64, response wire.ClientResponse) {
	c.mu.Lock()
	c.enqueueResponse(id, response)
	c.mu.Unlock()
	c.wakeWriter()
}
