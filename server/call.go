package server

import (
	"cmp"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/admission"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

// callKind is what a call asks for.
type callKind uint8

const (
	kindCommand callKind = iota
	kindRead
	kindPoll       // uses call.poll or call.history
	kindInspection // uses call.inspect
)

// inspection returns the encoded result of a request that only looks at the event loop.
type inspection func(*loop) ([]byte, error)

// call is a request that the replica is processing.
type call struct {
	replica.Request // enqueue sets its Proposal

	kind    callKind
	poll    *replica.Poll
	history *replica.HistoryRequest
	inspect inspection // runs on the event loop

	deadline         time.Time                        // zero if there is none
	client           string                           // name and address of the client, if known
	clientNotReading func() bool                      // whether the client will not read a response soon; may be nil
	done             func(wire.ClientResponse, error) // is called once, and must not block

	ticket   admission.Ticket
	progress writeProgress

	isSnapshotPart  bool // whether it reads the part of a snapshot after the key in Payload
	closesSession   bool // whether its cost depends on the size of its session or lease
	rightsConfirmed bool // whether confirmRights has run for it
}

// smallTicket returns the ticket for a request of the service that costs the least.
func smallTicket(user string, lane admission.Lane) admission.Ticket {
	return admission.Ticket{User: user, Lane: lane, Cost: 1}
}

// enqueue passes a call with a ticket to the event loop, or refuses it if the replica has stopped.
func (in *inbox) enqueue(c *call) {
	c.Proposal, c.progress = epaxos.ProposalID(in.lastCallID.Add(1)), writeProgress{arrivedAt: in.clock.now()}
	if !in.addCall(c) {
		c.refuse(ErrStopped)
	}
}

// submitInspection responds to a call with the result of a function, which runs on the event loop.
func (s *Server) submitInspection(c *call, inspect inspection) {
	c.kind, c.inspect, c.ticket = kindInspection, inspect, smallTicket(c.User, admission.Local)
	s.inbox.enqueue(c)
}

// isWrite reports whether a call is a command that may change something.
func (c *call) isWrite() bool { return c.kind == kindCommand && !c.Footprint.ReadsOnly() }

// refuse responds to a request that has no effect.
func (c *call) refuse(err error) { c.done(wire.ClientResponse{Outcome: wire.OutcomeNotApplied}, err) }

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
func (c *call) outcome(a *replica.Answer) (wire.Outcome, error) {
	switch {
	case a.Aborted && c.kind == kindPoll:
		return wire.OutcomeNotApplied, errWatchAborted
	case a.Aborted:
		return wire.OutcomeNotApplied, cmp.Or(a.Cause, c.abortReason())
	case a.Unknown:
		return wire.OutcomeUnknown, cmp.Or(a.Cause, errMissedEpochEnd)
	case a.SnapshotErr != nil:
		return wire.OutcomeNotApplied, a.SnapshotErr
	}
	switch a.Status {
	case state.Executed:
		return wire.OutcomeApplied, nil
	case state.ResultPurged:
		return wire.OutcomeApplied, a.Status
	case state.NeverApplied, state.RequestIDReused, state.Forbidden, state.OverBudget:
		return wire.OutcomeNotApplied, a.Status
	case state.Failed:
		return wire.OutcomeNotApplied, a.Failure
	case state.SessionGone:
		if !c.Session.InLineage(a.Token.LineageID) {
			return wire.OutcomeUnknown, errForeignSession
		}
	}
	return wire.OutcomeUnknown, a.Status
}
