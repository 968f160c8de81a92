package server

import (
	"time"

	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/admission"
)

// How a call gets from the queue to the node (rule U8).

// dispatchCalls queues new calls, and passes calls to the node until none may start or the turn gets long.
func (s *Server) dispatchCalls(now time.Duration, arrived []*call) {
	for _, c := range arrived {
		if c.closesSession { // the node puts the keys of a lease into the footprint, and deletes the records of a session
			keys, bytes := s.node.LeaseSize(c.request.Session)
			c.ticket.Cost = admission.Size{Keys: keys + s.node.RecordsDeletedBy(&c.request), KeyBytes: bytes}.Cost()
		}
		s.calls.open[c.id] = c
		s.queue.Push(&c.ticket, c)
	}
	if s.queue.Len() == 0 {
		return
	}
	began := s.now()
	for until := began + dispatchTimeMax; began < until; {
		c, ok := s.queue.Pop()
		if !ok {
			return
		}
		user := c.ticket.User
		s.start(now, c)
		ended := s.now()
		s.allowance.Charge(user, ended-began)
		began = ended
	}
	s.inbox.wake()
}

// start passes a call to the node, or answers it.
func (s *Server) start(now time.Duration, c *call) {
	var err error
	switch {
	case c.kind == kindRead:
		c.read.Proposal = c.id
		err = s.node.Read(now, *c.read)
	case c.kind == kindPoll:
		c.ticket.Release() // waiting costs nothing
		err = s.startPoll(now, c)
	case c.kind == kindInspection:
		var result []byte
		if result, err = c.inspect(); err == nil {
			s.calls.remove(c.id).done(Reply{Outcome: Applied, Result: result}, nil)
		}
	case c.ticket.Lane == admission.Quorum && s.node.Contended(&c.request, c.footprint):
		c.ticket.Release()
		c.ticket.Lane = admission.Contended
		s.queue.Push(&c.ticket, c)
	case !s.node.Forbids(&c.request, c.footprint):
		err = s.node.Propose(now, c.id, c.request, c.footprint)
	case c.rightsConfirmed:
		err = state.Forbidden
	default:
		s.confirmRights(s.calls.remove(c.id))
	}
	if err != nil {
		s.calls.refuse(c.id, err)
	}
}
