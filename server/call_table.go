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

// callTable contains the calls that the event loop has taken, until they are answered.
type callTable struct {
	open              map[epaxos.ProposalID]*call
	lastExpiryCheckAt time.Time // last run of expireCalls
	latePollsLeft     bool      // whether expireCalls has left polls for the next tick
}

// remove removes a call, and frees its place in its window. It returns nil if it is not open.
func (c *callTable) remove(id epaxos.ProposalID) *call {
	one := c.open[id]
	if one != nil {
		delete(c.open, id)
		one.ticket.Release()
	}
	return one
}

// refuse fails a request that was never proposed.
func (c *callTable) refuse(id epaxos.ProposalID, err error) { c.remove(id).refuse(err) }

// isAwaited reports whether the client of a request is still waiting.
func (c *callTable) isAwaited(id epaxos.ProposalID) bool {
	one := c.open[id]
	return one != nil && !one.abandoned()
}

// failAll fails all requests with an unknown outcome, because other replicas may still execute them.
func (c *callTable) failAll(err error) {
	for id, one := range c.open {
		delete(c.open, id)
		one.done(wire.ClientResponse{Outcome: wire.OutcomeUnknown}, err)
	}
}

// respond returns the results of a turn to the clients. All answers that have a read token share one encoding of it. An
// answer with a pinned state goes to startQuery.
func (l *loop) respond(answers []replica.Answer) {
	var token []byte
	executed := l.now()
	for i := range answers {
		a := &answers[i]
		c := l.calls.open[a.Proposal]
		if c == nil {
			if a.Snapshot != nil {
				a.Snapshot.Close()
			}
			continue
		}
		l.calls.remove(c.Proposal)
		outcome, err := c.outcome(a)
		l.logFailure(c, err)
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
		if c.kind == kindRead && c.Consistency == wire.Stale {
			reply.AgeMicros = l.ageOf(a)
		}
		if a.Snapshot != nil {
			l.startQuery(c, a, reply)
			continue
		}
		if a.Read != nil {
			l.startFileRead(c, a.Read, reply)
			continue
		}
		c.done(reply, l.explainDenial(c, err))
		if c.Proposal == a.Proposal { // otherwise, done has submitted it again
			l.recordWriteMetrics(c, a, executed)
		}
	}
}

// expireCalls fails the calls that can be cancelled, if they are overdue, or only read for a client that has left. All
// others stay open until they are executed, because we don't know their outcome before that.
func (l *loop) expireCalls(now time.Time) {
	if now.Sub(l.calls.lastExpiryCheckAt) < callExpiryInterval && !l.calls.latePollsLeft {
		return
	}
	l.calls.lastExpiryCheckAt, l.calls.latePollsLeft = now, false
	late := map[*call]bool{} // computed once, because clientNotReading can change at any time
	for _, c := range l.calls.open {
		isOverdue := !c.deadline.IsZero() && now.After(c.deadline)
		if isOverdue || !c.isWrite() && c.clientNotReading != nil && c.clientNotReading() {
			late[c] = true
		}
	}
	if len(late) == 0 {
		return
	}
	refuse := func(c *call) {
		if c.overdue() {
			l.calls.refuse(c.Proposal, ErrDeadline)
		} else {
			l.calls.refuse(c.Proposal, errClientNotReading)
		}
	}
	for _, c := range l.queue.Remove(func(c *call) bool { return late[c] }) {
		delete(late, c)
		refuse(c)
	}
	until := l.now() + dispatchTimeMax // thousands of polls can end at once, each with a large token
	byProposal := func(a, b *call) int { return cmp.Compare(a.Proposal, b.Proposal) }
	for _, c := range slices.SortedFunc(maps.Keys(late), byProposal) {
		switch {
		case c.kind == kindPoll && l.now() >= until:
			l.calls.latePollsLeft = true
		case c.kind == kindPoll:
			l.endWatch(c)
		case c.kind == kindRead && l.node.CancelRead(c.Proposal), c.kind == kindCommand && l.node.Cancel(c.Proposal):
			refuse(c)
		}
	}
}
