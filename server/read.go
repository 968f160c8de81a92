package server

import (
	"errors"
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
)

// Reads without a command (docs/protocol.md, section Q).

// submitRead passes a read to the event loop, see submit. A linearizable read of several keys becomes a command,
// because it needs a single position in the order of commands.
func (s *Server) submitRead(r *gateway.Request, done func(Reply, error)) {
	read, err := s.parseRead(r)
	if err != nil {
		done(Reply{Outcome: NotApplied}, wrapInvalid(err))
		return
	}
	c := &call{deadline: r.Deadline, unread: r.Unread, reserve: r.Reserve, done: done}
	if read.Consistency == wire.Linearizable && !read.Footprint.Point() {
		c.request, c.footprint = epaxos.Request{Payload: r.Payload, User: r.User}, read.Footprint
		s.enqueueCommand(c)
		return
	}
	c.read = read
	s.enqueue(c)
}

func (s *Server) parseRead(r *gateway.Request) (*replica.Read, error) {
	footprint, err := s.footprint(r.Payload)
	if err != nil {
		return nil, err
	}
	if !footprint.ReadsOnly() {
		return nil, errors.New("it may change the state, but was sent as a read: use Do instead of Query")
	}
	read := &replica.Read{Payload: r.Payload, User: r.User, Footprint: footprint, Consistency: r.Consistency}
	switch r.Consistency {
	case wire.Linearizable, wire.Stale:
	case wire.SessionConsistency:
		if read.Token, err = wire.DecodeToken(r.Token); err != nil {
			err = fmt.Errorf("its token: %w", err)
		}
	case wire.SnapshotConsistency:
		read.Snapshot, err = s.parseSnapshotID(r.Token)
	default:
		err = fmt.Errorf("this replica does not support consistency %d: upgrade it", r.Consistency)
	}
	return read, err
}

// ageOf returns the maximum age of the result of a stale read in microseconds.
func (s *Server) ageOf(a *replica.Answer) uint64 {
	if a.AsOf == 0 {
		return wire.AgeUnknown
	}
	return uint64((s.now() - a.AsOf).Microseconds())
}

// cancelCall cancels an overdue request. It reports whether the caller must respond.
func (s *Server) cancelCall(c *call) bool {
	switch {
	case c.poll != nil:
		s.endWatch(c)
		return false // endWatch has responded
	case c.read == nil:
		return s.node.Cancel(c.id)
	}
	s.node.CancelRead(c.id)
	return true
}
