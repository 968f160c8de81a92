package server

import (
	"cmp"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/admission"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/replica/snapshots"
	"github.com/epaxos/epaxos/internal/wire"
)

// A request has one record from its arrival to its response, whatever it asks for. The goroutine that receives it fills
// this in, and then hands it to the event loop. This file also turns the answer of the node into what matters most to a
// client: whether the request has taken effect, has not, or may have.

// requestKind is what a request asks for.
type requestKind uint8

const (
	kindCommand requestKind = iota
	kindRead
	kindPoll       // uses request.poll or request.history
	kindInspection // uses request.inspect
)

// inspection returns the encoded result of a request that only looks at the event loop.
type inspection func(*loop) ([]byte, error)

// request is what a client asks for, from its arrival until its response.
type request struct {
	replica.Request // enqueue sets its Proposal

	kind    requestKind
	poll    *replica.Poll
	history *replica.HistoryRequest
	inspect inspection // runs on the event loop

	deadline         time.Time                        // zero if there is none
	client           string                           // name and address of the client, if known
	clientNotReading func() bool                      // whether the client will not read a response soon; may be nil
	done             func(wire.ClientResponse, error) // is called once, and must not block

	ticket   admission.Ticket
	progress writeProgress

	backupChecksum uint64                // see wire.ClientRequest.BackupChecksum
	staleState     *snapshots.StaleState // for the part of a stale backup, once the node has answered

	isSnapshotPart           bool // whether it reads the part of a snapshot after the key in Payload
	costDependsOnSessionSize bool // whether its cost depends on the size of its session or lease
	hasCaughtUpWithRights    bool // whether enqueueAfterRightsCatchUp has run for it
}

// cheapestTicket returns the ticket for a request of the service that costs the least.
func cheapestTicket(user string, lane admission.Lane) admission.Ticket {
	return admission.Ticket{User: user, Lane: lane, Cost: 1}
}

// enqueue passes a request with a ticket to the event loop, or refuses it if the replica has stopped.
func (in *inbox) enqueue(req *request) {
	req.Proposal, req.progress = epaxos.ProposalID(in.lastRequestID.Add(1)), writeProgress{arrivedAt: in.clock.now()}
	if !in.addRequest(req) {
		req.refuse(ErrStopped)
	}
}

// submitInspection responds to a request with the result of a function, which runs on the event loop.
func (s *Server) submitInspection(req *request, inspect inspection) {
	req.kind = kindInspection
	req.inspect = inspect
	req.ticket = cheapestTicket(req.User, admission.LaneLocal)
	s.inbox.enqueue(req)
}

// isWrite reports whether a request is a command that may change something.
func (req *request) isWrite() bool { return req.kind == kindCommand && !req.Footprint.ReadsOnly() }

// refuse responds to a request that has no effect.
func (req *request) refuse(err error) {
	req.done(wire.ClientResponse{Outcome: wire.OutcomeNotApplied}, err)
}

// isAbandoned reports whether the client is no longer interested in a response. Any goroutine can call it.
func (req *request) isAbandoned() bool { return req.isOverdue() || req.hasLostClient() }

// hasLostClient reports whether the client has left, or does not read its responses.
func (req *request) hasLostClient() bool {
	return req.clientNotReading != nil && req.clientNotReading()
}

func (req *request) isOverdue() bool { return !req.deadline.IsZero() && time.Now().After(req.deadline) }

// abortReason returns the reason why a request was not executed.
func (req *request) abortReason() error {
	switch {
	case req.isOverdue():
		return ErrDeadline
	case req.isAbandoned():
		return errClientNotReading
	default:
		return errAborted
	}
}

// outcome returns whether a request took effect, and the error if it was not executed.
func (req *request) outcome(a *replica.Answer) (wire.Outcome, error) {
	switch {
	case a.Aborted && req.kind == kindPoll:
		return wire.OutcomeNotApplied, errWatchAborted
	case a.Aborted:
		return wire.OutcomeNotApplied, cmp.Or(a.Cause, req.abortReason())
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
	case state.NeverApplied, state.RequestIDReused, state.Forbidden, state.OverBudget, state.ForeignSession,
		state.TooManyPurges:
		return wire.OutcomeNotApplied, a.Status
	case state.Failed:
		return wire.OutcomeNotApplied, a.Failure
	case state.SessionGone:
		if !req.Session.InLineage(a.Token.LineageID) {
			return wire.OutcomeUnknown, errForeignSession
		}
	}
	return wire.OutcomeUnknown, a.Status
}
