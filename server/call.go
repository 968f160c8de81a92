package server

import (
	"cmp"
	"fmt"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/admission"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/replica"
)

// callKind is what a call asks for.
type callKind uint8

const (
	kindCommand    callKind = iota // uses call.request and call.footprint
	kindRead                       // uses call.read
	kindPoll                       // uses call.poll
	kindInspection                 // uses call.inspect
)

// inspection returns the encoded result of a request that only looks at the event loop.
type inspection func(*loop) ([]byte, error)

// call is a request that the replica is processing.
type call struct {
	kind      callKind
	request   epaxos.Request
	footprint epaxos.Footprint
	read      *replica.Read
	poll      *replica.Poll
	inspect   inspection // runs on the event loop

	deadline         time.Time   // zero if there is none
	client           string      // name and address of the client, if known
	clientNotReading func() bool // whether the client will not read a response soon; may be nil
	done             func(Reply, error)

	id       epaxos.ProposalID // set by enqueue
	ticket   admission.Ticket
	progress writeProgress

	isSnapshotPart  bool // whether it reads the part of a snapshot after the key in read.Payload
	closesSession   bool // whether its cost depends on the size of its session or lease
	rightsConfirmed bool // whether confirmRights has run for it
}

// operationCounter is a state machine whose requests can use the same key many times.
type operationCounter interface{ Operations(payload []byte) int }

// ticketFor returns the ticket for a request of the state machine. It also reserves the memory for the footprint, which
// can be much larger than the payload. reserve may be nil.
func (s *Server) ticketFor(
	user string, lane admission.Lane, payload []byte, f epaxos.Footprint, reserve func(bytes int) error,
) (admission.Ticket, error) {
	size := admission.SizeOf(payload, f)
	if m, ok := s.machine.(operationCounter); ok {
		size.Operations = m.Operations(payload)
	}
	if reserve != nil {
		if err := reserve(len(f)*accessBytes + size.KeyBytes); err != nil {
			return admission.Ticket{}, err
		}
	}
	return admission.Ticket{User: user, Lane: lane, Cost: size.Cost()}, nil
}

// smallTicket returns the ticket for a request of the service that costs the least.
func smallTicket(user string, lane admission.Lane) admission.Ticket {
	return admission.Ticket{User: user, Lane: lane, Cost: 1}
}

// enqueue passes a call with a ticket to the event loop, or refuses it if the replica has stopped.
func (s *Server) enqueue(c *call) {
	c.id, c.progress = epaxos.ProposalID(s.lastCallID.Add(1)), writeProgress{arrivedAt: s.now()}
	if !s.inbox.addCall(c) {
		c.refuse(ErrStopped)
	}
}

// submitInspection responds to a request with the result of a function, which runs on the event loop.
func (s *Server) submitInspection(r *gateway.Request, done func(Reply, error), inspect inspection) {
	s.enqueue(&call{
		kind: kindInspection, inspect: inspect, ticket: smallTicket(r.User, admission.Local), deadline: r.Deadline,
		clientNotReading: r.ClientNotReading, done: done,
	})
}

// isWrite reports whether a call is a command that may change something.
func (c *call) isWrite() bool { return c.kind == kindCommand && !c.footprint.ReadsOnly() }

// refuse responds to a request that has no effect.
func (c *call) refuse(err error) { c.done(Reply{Outcome: NotApplied}, err) }

// abandoned reports whether the client is no longer interested in a response. Any goroutine can call it.
func (c *call) abandoned() bool {
	return c.overdue() || c.clientNotReading != nil && c.clientNotReading()
}

func (c *call) overdue() bool { return !c.deadline.IsZero() && time.Now().After(c.deadline) }

// abortReason returns the reason why a request was not executed.
func (c *call) abortReason() error {
	switch {
	case c.overdue():
		return ErrDeadline
	case c.abandoned():
		return errClientNotReading
	default:
		return errAborted
	}
}

// outcome returns whether a request took effect, and the error if it was not executed.
func (c *call) outcome(a *replica.Answer) (Outcome, error) {
	switch {
	case a.Aborted && c.kind == kindPoll:
		return NotApplied, errWatchAborted
	case a.Aborted:
		return NotApplied, cmp.Or(a.Cause, c.abortReason())
	case a.Unknown:
		return Unknown, cmp.Or(a.Cause, errMissedEpochEnd)
	case a.SnapshotErr != nil:
		return NotApplied, a.SnapshotErr
	}
	switch a.Status {
	case state.Executed:
		return Applied, nil
	case state.NeverApplied, state.RequestIDReused, state.Forbidden, state.OverBudget:
		return NotApplied, a.Status
	case state.Failed:
		return NotApplied, a.Failure
	case state.SessionGone:
		if !c.request.Session.InHistory(a.Token.HistoryID) {
			return Unknown, fmt.Errorf("%w: %w", a.Status, replica.ErrOtherHistory)
		}
	}
	return Unknown, a.Status
}

// footprintAndPayload returns those of a read or a command.
func (c *call) footprintAndPayload() (epaxos.Footprint, []byte) {
	if c.kind == kindRead {
		return c.read.Footprint, c.read.Payload
	}
	return c.footprint, c.request.Payload
}
