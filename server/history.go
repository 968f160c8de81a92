package server

import (
	"time"

	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/admission"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

// History, and the reads of the journal's files (rules H10 and H13 of docs/internals/protocol).

// submitHistory passes a request for history, or to purge it, to the event loop.
func (s *Server) submitHistory(c *call, r *gateway.Request) error {
	request, err := wire.DecodeHistoryRequest(r.Payload)
	if err != nil {
		return wrapInvalid(err)
	}
	c.history = &replica.HistoryRequest{Request: request, User: r.User, Purges: r.Kind == wire.RequestPurgeHistory}
	return s.enqueuePoll(c, r)
}

// enqueuePoll counts the memory of a poll, and passes it to the event loop.
func (s *Server) enqueuePoll(c *call, r *gateway.Request) error {
	if err := r.Reserve(pollMemoryFactor * len(r.Payload)); err != nil {
		return err
	}
	c.kind, c.ticket = kindPoll, smallTicket(r.User, admission.Local)
	s.inbox.enqueue(c)
	return nil
}

// startFileRead runs replica.Answer.Read as a long read, and then responds.
func (l *loop) startFileRead(c *call, read func() ([]byte, error), reply wire.ClientResponse) {
	one := &query{call: c, admin: l.published.isAdmin(c.ticket.User)}
	one.run = func(state.Unsaved) time.Duration {
		began, err := time.Now(), errClientNotReading
		if c.clientNotReading == nil || !c.clientNotReading() { // the deadline of a poll only limits its wait
			reply.Result, err = read()
		}
		if err != nil {
			c.refuse(err)
		} else {
			c.done(reply, nil)
		}
		return time.Since(began)
	}
	if !l.queries.add(one, nil) {
		c.refuse(replica.ErrTooManyReads)
	}
}

// journalSpanMin is the time that a full journal should cover, or else a mistake may be gone before anybody notices it.
const journalSpanMin = time.Hour

// addJournal adds the journal's files to a status.
func (l *loop) addJournal(status *Status) {
	u := l.store.JournalUsage()
	status.JournalDiskBytes, status.JournalGaps = uint64(u.Bytes), u.Failures+l.published.journalDamage.Load()
	if !u.Oldest.IsZero() {
		status.JournalAgeMS = max(time.Since(u.Oldest).Milliseconds(), 0)
	}
	status.JournalIsShort = u.IsFull && status.JournalAgeMS < min(journalSpanMin, l.config.Journal.Age).Milliseconds()
}

// noteJournalDamage implements replica.JournalConfig.OnDamage.
func (s *Server) noteJournalDamage(err error) {
	s.published.journalDamage.Add(1)
	s.log.Warn("a file of the journal cannot be read, so watches and history have a gap here", "error", err)
}
