package server

import (
	"time"

	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

// A watch is a series of polls. Each stays open until a watched key changes, or its wait ends. Its token says which
// changes the client has, so a replica remembers nothing between two polls, and any voter can serve the next one
// (section H of docs/internals/protocol).

const (
	watchWaitDefault = 10 * time.Second
	watchWaitMax     = 30 * time.Second
	// pollMemoryPerRequestByte estimates the memory of a decoded poll, as a multiple of the size of its request. We
	// reserve this much for its user.
	pollMemoryPerRequestByte = 10
)

var (
	errDraining     = wire.RefuseForNow(wire.CodeUnavailable, "the replica is shutting down: use another one")
	errWatchAborted = wire.RefuseForNow(wire.CodeUnavailable,
		"this replica can no longer serve watches: use another one with the same token")
)

// submitWatch passes a poll to the event loop.
func (s *Server) submitWatch(req *request, r *gateway.Request) error {
	request, err := wire.DecodeWatchRequest(r.Payload)
	req.poll = &replica.Poll{Request: request, User: r.User}
	if err == nil && len(r.Token) > 0 {
		req.poll.ReadToken, err = wire.DecodeReadToken(r.Token)
	}
	if err != nil {
		return wrapInvalid(err)
	}
	return s.enqueuePoll(req, r)
}

// pollWaitOf returns how long a poll waits for a change.
func pollWaitOf(r *wire.WatchRequest) time.Duration {
	if r.WaitMillis == 0 {
		return watchWaitDefault
	}
	return time.Duration(min(r.WaitMillis, uint64(watchWaitMax.Milliseconds()))) * time.Millisecond
}

// startPoll passes the poll of a watch to the node, or refuses it while the replica is draining. Its wait only begins
// now, because a poll whose wait ends in a queue would fail.
func (l *loop) startPoll(now time.Duration, req *request) error {
	if l.published.draining.Load() {
		return errDraining
	}
	if req.history != nil {
		req.history.Proposal = req.Proposal
		return l.node.History(now, *req.history)
	}
	if end := time.Now().Add(pollWaitOf(&req.poll.Request)); end.Before(req.deadline) {
		req.deadline = end
	}
	req.poll.Proposal = req.Proposal
	return l.node.Watch(now, *req.poll)
}

// endExpiredPoll responds to a poll whose wait has ended without changes. It refuses the poll if this replica cannot
// tell whether there were changes.
func (l *loop) endExpiredPoll(req *request) {
	result := l.node.ExpirePoll(req.Proposal)
	if result == nil {
		l.requests.refuse(req.Proposal, replica.ErrBehind)
		return
	}
	l.respond([]replica.Answer{{Proposal: req.Proposal, Result: result}})
}

// abortWatches ends all polls, which causes the clients to continue at other replicas. New ones are not accepted
// while the replica is draining.
func (s *Server) abortWatches() {
	s.inbox.runOnLoop(func(l *loop) { l.respond(l.node.AbortWatches()) })
}
