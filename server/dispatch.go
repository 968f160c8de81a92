package server

import (
	"time"

	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/admission"
	"github.com/epaxos/epaxos/internal/wire"
)

// How a call gets from the queue to the node (rule U8).

// dispatchCalls queues new calls, and passes calls to the node until none may start or the turn gets long.
func (l *loop) dispatchCalls(now time.Duration, arrived []*call) {
	for _, c := range arrived {
		if c.closesSession { // the node puts the keys of a lease into the footprint, and deletes the records of a session
			keys, bytes := l.node.LeaseSize(c.Session)
			c.ticket.Cost = admission.Size{Keys: keys + l.node.RecordsDeletedBy(&c.Request.Request), KeyBytes: bytes}.Cost()
		}
		l.calls.open[c.Proposal] = c
		l.queue.Push(&c.ticket, c)
	}
	if l.queue.Len() == 0 {
		return
	}
	began := l.stopwatch()
	for until := began + dispatchTimeMax; began < until; {
		c, ok := l.queue.Pop()
		if !ok {
			return
		}
		user := c.ticket.User
		l.start(now, c)
		ended := l.stopwatch()
		l.charge(user, ended-began)
		began = ended
	}
	l.inbox.wake()
}

var errRaisingFormat = wire.RefuseForNow(wire.CodeUnavailable,
	"the cluster has an old format level, and raises it as soon as a quorum runs this version")

// start passes a call to the node, or answers it.
func (l *loop) start(now time.Duration, c *call) {
	var err error
	switch {
	case c.kind == kindRead:
		err = l.node.Read(now, c.Request)
	case c.kind == kindPoll:
		c.ticket.Release() // waiting costs nothing
		err = l.startPoll(now, c)
	case c.kind == kindInspection:
		var result []byte
		if result, err = c.inspect(l); err == nil {
			l.calls.remove(c.Proposal).done(wire.ClientResponse{Outcome: wire.OutcomeApplied, Result: result}, nil)
		}
	case l.publishedMembers.members.Format < wire.FormatMin:
		err = errRaisingFormat
	case c.ticket.Lane == admission.Quorum && l.node.Contended(&c.Request):
		c.ticket.Release()
		c.ticket.Lane = admission.Contended
		l.queue.Push(&c.ticket, c)
	case !l.node.Forbids(&c.Request.Request, c.Footprint):
		err = l.node.Propose(now, c.Request)
	case c.rightsConfirmed:
		err = l.explainDenial(c, state.Forbidden)
	default:
		l.inbox.confirmRights(l.calls.remove(c.Proposal))
	}
	if err != nil {
		l.calls.refuse(c.Proposal, err)
	}
}
