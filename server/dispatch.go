package server

import (
	"time"

	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/admission"
	"github.com/epaxos/epaxos/internal/wire"
)

// How a request gets from the queue to the node. Users take turns in the queue, so that one with thousands of requests
// does not delay the others. A turn only starts requests for a limited time, because peers wait for its votes, and each
// user is charged for that time (rule U8 of docs/internals/protocol).

// dispatchRequests queues new requests, and passes requests to the node until none may start or the turn gets long.
func (l *loop) dispatchRequests(now time.Duration, arrived []*request) {
	for _, req := range arrived {
		if req.costDependsOnSessionSize {
			// The node puts the keys of a lease into the footprint, and deletes the records of a session.
			keys, bytes := l.node.LeaseSize(req.Session)
			req.ticket.Cost = admission.Size{Keys: keys + l.node.RecordsDeletedBy(&req.Request.Request), KeyBytes: bytes}.Cost()
		}
		l.requests.byID[req.Proposal] = req
		l.queue.Push(&req.ticket, req)
	}
	if l.queue.Len() == 0 {
		return
	}
	began := l.stopwatch()
	for until := began + dispatchTimeMax; began < until; {
		req, ok := l.queue.Pop()
		if !ok {
			return
		}
		user := req.ticket.User
		l.startRequest(now, req)
		ended := l.stopwatch()
		l.charge(user, ended-began)
		began = ended
	}
	l.inbox.wake()
}

var errRaisingFormat = wire.RefuseForNow(wire.CodeUnavailable,
	"the cluster has an old format level, and raises it as soon as a quorum runs this version")

// startRequest passes a request to the node, or answers it.
func (l *loop) startRequest(now time.Duration, req *request) {
	var err error
	switch {
	case req.kind == kindRead:
		err = l.node.Read(now, req.Request)
	case req.kind == kindPoll:
		req.ticket.Release() // a poll that waits must not keep its user from starting other requests
		err = l.startPoll(now, req)
	case req.kind == kindInspection:
		var result []byte
		if result, err = req.inspect(l); err == nil {
			l.requests.remove(req.Proposal).done(wire.ClientResponse{Outcome: wire.OutcomeApplied, Result: result}, nil)
		}
	case l.publishedMembers.members.Format < wire.FormatMin:
		err = errRaisingFormat
	case req.ticket.Lane == admission.LaneQuorum && l.node.WouldWaitForKeys(&req.Request):
		req.ticket.Release()
		req.ticket.Lane = admission.LaneContended
		l.queue.Push(&req.ticket, req)
	case !l.node.Forbids(&req.Request.Request, req.Footprint):
		err = l.node.Propose(now, req.Request)
	case req.hasCaughtUpWithRights:
		err = l.addDeniedKey(req, state.Forbidden)
	default:
		l.inbox.enqueueAfterRightsCatchUp(l.requests.remove(req.Proposal))
	}
	if err != nil {
		l.requests.refuse(req.Proposal, err)
	}
}
