package server

import (
	"errors"
	"time"

	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
)

// Watches (docs/protocol.md, section H). A client polls: its request stays open until something changes or the wait
// ends. Since the position is stored in the token of the request, any replica can serve the next request.

const (
	watchWait    = 10 * time.Second // default
	watchWaitMax = 30 * time.Second
	// pollGrowth is how much larger a poll can be in memory than in its request.
	pollGrowth = 10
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
		poll.After, err = wire.DecodeToken(r.Token)
	}
	if err != nil {
		done(Reply{Outcome: NotApplied}, wrapInvalid(err))
		return
	}
	if err := r.Reserve(pollGrowth * len(r.Payload)); err != nil {
		done(Reply{Outcome: NotApplied}, err)
		return
	}
	wait := watchWait
	if request.Wait > 0 {
		highest := uint64(watchWaitMax.Milliseconds())
		wait = time.Duration(min(request.Wait, highest)) * time.Millisecond
	}
	deadline := time.Now().Add(wait)
	if r.Deadline.Before(deadline) {
		deadline = r.Deadline
	}
	s.enqueue(&call{poll: poll, deadline: deadline, unread: r.Unread, done: done})
}

// startPoll passes a poll to the node.
func (s *Server) startPoll(now time.Duration, c *call) {
	err := errDraining
	if !s.draining.Load() {
		c.poll.Proposal = c.id
		err = s.node.Watch(now, *c.poll)
	}
	if err != nil {
		s.calls.refuse(c.id, err)
	}
}

// endWatch responds to a poll that has been waiting for too long, without any changes.
func (s *Server) endWatch(c *call) {
	result := s.node.EndWatch(c.id)
	if result == nil {
		s.calls.refuse(c.id, replica.ErrBehind)
		return
	}
	s.respond([]replica.Answer{{Proposal: c.id, Result: result}})
}

// abortWatches ends all polls, which causes the clients to continue at other replicas. New ones are not accepted
// while the replica is draining.
func (s *Server) abortWatches() {
	s.inbox.do(func() { s.respond(s.node.AbortWatches()) })
}
