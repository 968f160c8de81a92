package server

import (
	"crypto/rand"
	"errors"
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/admission"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
)

// Checks the operations on sessions and leases, such as opening or closing one, and passes them to the event loop. The
// replica chooses the ID of a new session, so that nobody can guess or repeat it (sections O and T of
// docs/internals/protocol).

var errBusyLease = wire.RefuseForNow(wire.CodeOverloaded,
	"the request had no effect, because clients keep attaching keys to the lease: try again")

// newSessionID returns a random session ID. If it were possible to guess it, a client could use the sessions of other
// clients.
func (s *Server) newSessionID() epaxos.SessionID {
	var random [12]byte
	_, _ = rand.Read(random[:]) // never fails
	return epaxos.NewSessionID(s.published.status.Load().Members.LineageID, random)
}

// submitSession passes an operation on a session to the event loop.
func (s *Server) submitSession(req *request, request *gateway.Request) error {
	op, err := wire.DecodeSessionOp(request.Payload)
	switch {
	case err != nil:
	case op.Kind == wire.SessionExpire:
		err = errors.New("only replicas may expire a session: close it instead")
	case op.Kind.Opens() != request.Session.IsZero():
		err = errors.New("a session ID is required for all operations except open and grant, which must not have one")
	case op.Kind.Opens() && op.TTLMillis == 0:
		err = errors.New("a session needs a time to live")
	case request.Number != 0:
		err = fmt.Errorf("an operation on a session must not have a number, but this one has %d", request.Number)
	}
	if err != nil {
		return wrapInvalid(err)
	}
	req.Session = request.Session
	req.ticket = cheapestTicket(req.User, admission.LaneKeepAlive)
	req.clientNotReading = nil
	op.Holder = "" // the client must not choose the size of the payload
	switch op.Kind {
	case wire.SessionOpen, wire.SessionGrantLease:
		op.Holder = req.client
		req.Session = s.newSessionID()
	case wire.SessionClose, wire.SessionInspect:
		req.done = s.retryIfKeysAttached(req, req.done)
		req.ticket.Lane = admission.LaneQuorum
		req.costDependsOnSessionSize = true
	default:
	}
	req.Payload = wire.AppendSessionOp(nil, &op) // without fields that we do not know, which could have any size
	s.inbox.enqueueCommand(req)
	return nil
}

// listSessions responds to an administrator with a page of the sessions or leases that are known to this replica.
func (s *Server) listSessions(req *request) error {
	request, err := wire.DecodeSessionsRequest(req.Payload)
	if err != nil {
		return wrapInvalid(err)
	}
	s.submitInspection(req, func(l *loop) ([]byte, error) {
		if err := l.node.CheckAdmin(req.User); err != nil {
			return nil, err
		}
		page, err := l.node.Sessions(&request)
		return wire.AppendSessionsPage(nil, &page), err
	})
	return nil
}

// leaseAttemptsMax limits the number of attempts to close or inspect a lease while keys are being attached to it.
const leaseAttemptsMax = 10

// retryIfKeysAttached returns the done function for a request that closes or inspects a session. It proposes the
// request again if it had no effect because of keys that were not in its footprint (rule T3).
func (s *Server) retryIfKeysAttached(
	req *request, done func(wire.ClientResponse, error),
) func(wire.ClientResponse, error) {
	attempts := 0
	return func(reply wire.ClientResponse, err error) {
		if err != nil {
			done(reply, err)
			return
		}
		result, err := wire.DecodeSessionResult(reply.Result)
		attempts++
		if err == nil && result.Outcome == wire.OutcomeNotApplied {
			if attempts < leaseAttemptsMax {
				s.inbox.enqueueCommand(req)
				return
			}
			reply.Outcome, err = wire.OutcomeNotApplied, errBusyLease
		}
		done(reply, err)
	}
}
