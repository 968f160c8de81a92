package server

import (
	"errors"
	"time"

	"github.com/epaxos/epaxos/internal/admission"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
)

// Watches (docs/internals/protocol.md, section H). A client polls: its request stays open until something changes or
// the wait ends. Since the position is stored in the token of the request, any replica can serve the next request.

const (
	watchWaitDefault = 10 * time.Second
	watchWaitMax     = 30 * time.Second
	// pollMemoryFactor is how much larger a poll can be in memory than in its request.
	pollMemoryFactor = 10
)

var (
	errDraining     = errors.New("the replica is shutting down: use another one")
	errWatchAborted = errors.New("this replica can no longer serve watches: use another one with the same token")
)

// submitWatch passes a poll to the event loop, see submit.
func (s *Server) submitWatch(r *gateway.Request, done func(Reply, error)) {
	request, err := wire.DecodeWatchRequest(r.Payload)
	poll := &replica.Poll{Request: request, User: r.User}
	if err == nil && len(r.Token) > 0 {
		poll.ReadToken, err = wire.DecodeReadToken(r.Token)
	}
	if err != nil {
		done(Reply{Outcome: NotApplied}, wrapInvalid(err))
		return
	}
	if err := r.Reserve(pollMemoryFactor * len(r.Payload)); err != nil {
		done(Reply{Outcome: NotApplied}, err)
		return
	}
	s.enqueue(&call{
		kind: kindPoll, poll: poll, ticket: smallTicket(r.User, admission.Local), deadline: r.Deadline,
		clientNotReading: r.ClientNotReading, done: done,
	})
}

// waitOf returns how long a poll waits for a change.
func waitOf(r *wire.WatchRequest) time.Duration {
	if r.WaitMillis == 0 {
		return watchWaitDefault
	}
	return time.Duration(min(r.WaitMillis, uint64(watchWaitMax.Milliseconds()))) * time.Millisecond
}

// startPoll passes the poll of a watch to the node, or refuses it while the replica is draining. Its wait only begins
// now, because a poll whose wait ends in a queue would fail.
func (l *loop) startPoll(now time.Duration, c *call) error {
	if end := time.Now().Add(waitOf(&c.poll.Request)); end.Before(c.deadline) {
		c.deadline = end
	}
	if l.draining.Load() {
		return errDraining
	}
	c.poll.Proposal = c.id
	return l.node.Watch(now, *c.poll)
}

// endWatch responds to a poll whose wait has ended without changes. It refuses the poll if this replica cannot tell
// whether there were changes.
func (l *loop) endWatch(c *call) {
	result := l.node.EndWatch(c.id)
	if result == nil {
		l.calls.refuse(c.id, replica.ErrBehind)
		return
	}
	l.respond([]replica.Answer{{Proposal: c.id, Result: result}})
}

// abortWatches ends all polls, which causes the clients to continue at other replicas. New ones are not accepted
// while the replica is draining.
func (s *Server) abortWatches() {
	s.inbox.runOnLoop(func(l *loop) { l.respond(l.node.AbortWatches()) })
}
