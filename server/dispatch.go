package server

import (
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
)

// dispatch adds new calls to the scheduler, and passes calls to the node until none may start or the turn gets long.
func (s *Server) dispatch(now time.Duration, arrived []*call) {
	for _, c := range arrived {
		s.calls.open[c.id] = c
		s.scheduler.push(c)
	}
	if s.scheduler.queued == 0 {
		return
	}
	voters := len(s.published.members.Voters)
	for until := s.now() + longTurn; s.now() < until; {
		c := s.scheduler.pop(now, voters)
		if c == nil {
			return
		}
		if c.class == classCommand && s.node.Contended(&c.request, c.footprint) {
			c.class = classContended
			s.scheduler.push(c)
			continue
		}
		if s.propose(now, c); s.calls.open[c.id] == c {
			s.scheduler.start(now, voters, c)
		}
	}
	s.inbox.wake()
}

// operationCounter is a state machine whose requests can use the same key many times.
type operationCounter interface{ Operations(payload []byte) int }

// callCost returns the cost of a call.
func (s *Server) callCost(c *call) cost {
	if c.read != nil {
		return costOf(c.read.Payload, c.read.Footprint)
	}
	size := costOf(c.request.Payload, c.footprint)
	size.keys = max(size.keys, c.ops-size.ranges)
	if c.class == classCommand && c.request.Number == 0 && !c.request.Session.IsZero() {
		keys, bytes := s.node.LeaseSize(c.request.Session) // the node puts these keys into the footprint
		size = cost{keys: keys, bytes: size.bytes + keys*accessBytes + bytes}
	}
	return size
}

func (s *Server) propose(now time.Duration, c *call) {
	var err error
	switch {
	case c.read != nil:
		c.read.Proposal = c.id
		err = s.node.Read(now, *c.read)
	case c.poll != nil:
		s.startPoll(now, c)
	case c.inspect != nil:
		var result []byte
		if result, err = c.inspect(); err == nil {
			s.calls.remove(c.id).done(Reply{Outcome: Applied, Result: result}, nil)
		}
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

// confirmRights submits a command once this replica has executed all changes of rights that were acknowledged before
// (rule U2). It reads an arbitrary key, because a change of rights interferes with all of them.
func (s *Server) confirmRights(c *call) {
	s.enqueue(&call{
		request: epaxos.Request{User: c.request.User}, deadline: c.deadline, unread: c.unread,
		read: &replica.Read{Admin: true, Consistency: wire.Linearizable, Footprint: epaxos.Footprint{{Mode: epaxos.Read}}},
		done: func(reply Reply, err error) {
			if err != nil {
				c.done(reply, err)
				return
			}
			c.rightsConfirmed = true
			s.enqueueCommand(c)
		},
	})
}

// submitInspection responds to a request with the result of a function, which runs on the event loop.
func (s *Server) submitInspection(r *gateway.Request, done func(Reply, error), inspect func() ([]byte, error)) {
	s.enqueue(&call{
		request: epaxos.Request{User: r.User}, inspect: inspect, deadline: r.Deadline, unread: r.Unread, done: done,
	})
}
