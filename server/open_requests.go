package server

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

// The event loop keeps each request until it has responded. This file matches the answers of the node with them, and
// ends those whose deadline has passed. A write that is already proposed stays open even then, because it may still
// take effect.

// openRequests contains the requests that the event loop has taken, until they are answered.
type openRequests struct {
	byID              map[epaxos.ProposalID]*request
	lastExpiryCheckAt time.Time // last run of expireRequests
	hasOverduePolls   bool      // whether expireRequests has left polls for the next tick
}

// remove removes a request, which makes room for another one of its user. It returns nil if it is not open.
func (o *openRequests) remove(id epaxos.ProposalID) *request {
	req := o.byID[id]
	if req != nil {
		delete(o.byID, id)
		req.ticket.Release()
	}
	return req
}

// refuse fails a request that was never proposed.
func (o *openRequests) refuse(id epaxos.ProposalID, err error) { o.remove(id).refuse(err) }

// hasWaitingClient reports whether the client of a request is still waiting.
func (o *openRequests) hasWaitingClient(id epaxos.ProposalID) bool {
	req := o.byID[id]
	return req != nil && !req.isAbandoned()
}

// failAll fails all requests with an unknown outcome, because other replicas may still execute them.
func (o *openRequests) failAll(err error) {
	for id, req := range o.byID {
		delete(o.byID, id)
		req.done(wire.ClientResponse{Outcome: wire.OutcomeUnknown}, err)
	}
}

// respond returns the results of a turn to the clients. All answers that have a read token share one encoding of it. An
// answer with a pinned state goes to startLongRead.
func (l *loop) respond(answers []replica.Answer) {
	var token []byte
	executed := l.now()
	for i := range answers {
		a := &answers[i]
		req := l.requests.byID[a.Proposal]
		if req == nil {
			if a.Snapshot != nil {
				a.Snapshot.Close()
			}
			continue
		}
		l.requests.remove(req.Proposal)
		outcome, err := req.outcome(a)
		err = l.logMachineFailure(req, err)
		reply := wire.ClientResponse{Result: a.Result, FastPath: a.Led.Fast, Outcome: outcome, Local: a.Local}
		if a.Local && err == nil {
			l.localReadCount++
		}
		if leader := a.Led.ID.Replica; leader != l.id {
			reply.Home = leader
		}
		if a.Token.Epoch != 0 {
			if token == nil {
				token = wire.AppendReadToken(nil, &a.Token)
			}
			reply.Token = token
		}
		if req.kind == kindRead && req.Consistency == wire.Stale {
			reply.AgeMicros = l.staleReadAgeMicros(a)
		}
		if a.Snapshot != nil {
			req.staleState = a.StaleState
			l.startLongRead(req, a, reply)
			continue
		}
		if a.Read != nil {
			l.startJournalRead(req, a.Read, reply)
			continue
		}
		req.done(reply, l.addDeniedKey(req, err))
		if req.Proposal == a.Proposal { // otherwise, done has submitted it again
			l.recordWriteMetrics(req, a, executed)
		}
	}
}

// expireRequests fails the requests that can be cancelled, if they are overdue, or are reads whose client has
// left. All others stay open until they are executed, because we don't know their outcome before that.
func (l *loop) expireRequests(now time.Time) {
	if now.Sub(l.requests.lastExpiryCheckAt) < requestExpiryInterval && !l.requests.hasOverduePolls {
		return
	}
	l.requests.lastExpiryCheckAt, l.requests.hasOverduePolls = now, false
	late := map[*request]bool{} // computed once, because clientNotReading can change at any time
	for _, req := range l.requests.byID {
		isOverdue := !req.deadline.IsZero() && now.After(req.deadline)
		if isOverdue || !req.isWrite() && req.hasLostClient() {
			late[req] = true
		}
	}
	if len(late) == 0 {
		return
	}
	refuse := func(req *request) {
		if req.isOverdue() {
			l.requests.refuse(req.Proposal, ErrDeadline)
		} else {
			l.requests.refuse(req.Proposal, errClientNotReading)
		}
	}
	for _, req := range l.queue.Remove(func(req *request) bool { return late[req] }) {
		delete(late, req)
		refuse(req)
	}
	until := l.now() + dispatchTimeMax // thousands of polls can end at once, each with a large token
	byProposal := func(a, b *request) int { return cmp.Compare(a.Proposal, b.Proposal) }
	for _, req := range slices.SortedFunc(maps.Keys(late), byProposal) {
		switch {
		case req.kind == kindPoll && l.now() >= until:
			l.requests.hasOverduePolls = true
		case req.kind == kindPoll:
			l.endExpiredPoll(req)
		case req.kind == kindRead && l.node.CancelRead(req.Proposal), req.kind == kindCommand && l.node.Cancel(req.Proposal):
			refuse(req)
		}
	}
}
