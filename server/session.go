package server

import (
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
)

// Requests that belong to sessions (docs/protocol.md, section O).

var errBusyLease = errors.New("the session is still open, because clients keep attaching keys to it: try again")

// newSessionID returns a random session ID. If it were possible to guess it, a client could use the sessions of other
// clients.
func (s *Server) newSessionID() epaxos.SessionID {
	var random [12]byte
	_, _ = rand.Read(random[:]) // never fails
	return epaxos.NewSessionID(s.status.Load().Members.History, random)
}

// submitSession passes an operation on a session to the event loop, see submit. holder describes the client.
func (s *Server) submitSession(request epaxos.Request, holder string, deadline time.Time, done func(Reply, error)) {
	op, err := wire.DecodeSessionOp(request.Payload)
	switch {
	case err != nil:
	case op.Kind == wire.SessionExpire:
		err = errors.New("only replicas may expire a session: close it instead")
	case op.Kind.Opens() != request.Session.IsZero():
		err = errors.New("a session ID is required for all operations except open and grant, which must not have one")
	case op.Kind.Opens() && op.TTL == 0:
		err = errors.New("a session needs a time to live")
	case request.Number != 0:
		err = fmt.Errorf("an operation on a session must not have a number, but this one has %d", request.Number)
	}
	if err != nil {
		done(Reply{Outcome: NotApplied}, wrapInvalid(err))
		return
	}
	c := &call{request: request, deadline: deadline, done: done, class: classSession}
	switch op.Kind {
	case wire.SessionOpen, wire.SessionGrant:
		op.Holder = holder
		c.request.Session = s.newSessionID()
	case wire.SessionClose:
		c.done, c.class = s.retryClose(c, done), classCommand
	case wire.SessionInspect:
		c.class = classCommand
	default:
	}
	c.request.Payload = wire.AppendSessionOp(nil, &op) // without fields that we do not know, which could have any size
	s.enqueueCommand(c)
}

// listSessions returns the sessions or leases that are known to this replica.
func (s *Server) listSessions(r *gateway.Request, done func(Reply, error)) {
	request, err := wire.DecodeSessionsRequest(r.Payload)
	if err != nil {
		done(Reply{Outcome: NotApplied}, wrapInvalid(err))
		return
	}
	s.submitInspection(r, done, func() ([]byte, error) {
		if err := s.node.CheckAdmin(r.User); err != nil {
			return nil, err
		}
		page, err := s.node.Sessions(&request)
		return wire.AppendSessionsPage(nil, &page), err
	})
}

// closeAttempts limits the number of attempts to close a session while keys are being attached to it.
const closeAttempts = 10

// retryClose returns the done function for a call that closes a session. It proposes the call again if keys were
// attached in the meantime, because they were not in its footprint.
func (s *Server) retryClose(c *call, done func(Reply, error)) func(Reply, error) {
	attempts := 0
	return func(reply Reply, err error) {
		if err != nil {
			done(reply, err)
			return
		}
		result, err := wire.DecodeSessionResult(reply.Result)
		if attempts++; err == nil && !result.Gone {
			if attempts < closeAttempts {
				s.enqueueCommand(c)
				return
			}
			reply.Outcome, err = NotApplied, errBusyLease
		}
		done(reply, err)
	}
}
