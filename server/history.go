package server

import (
	"time"

	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/admission"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

// Requests for history, and polls of watches that are far behind, read the files of the journal. That waits for the
// disk, so the node only returns a function, and it runs among the long reads. This file also reports the size, the age
// and the gaps of the journal (rules H10 and H13 of docs/internals/protocol).

// submitHistory passes a request for history, or to confirm a purge, to the event loop.
func (s *Server) submitHistory(req *request, r *gateway.Request) error {
	request, err := wire.DecodeHistoryRequest(r.Payload)
	if err != nil {
		return wrapInvalid(err)
	}
	req.history = &replica.HistoryRequest{
		Request: request, User: r.User, ConfirmsPurge: r.Kind != wire.RequestHistory,
		DeletesJournal: r.Kind == wire.RequestPurgeHistory,
	}
	return s.enqueuePoll(req, r)
}

// enqueuePoll counts the memory of a poll, and passes it to the event loop.
func (s *Server) enqueuePoll(req *request, r *gateway.Request) error {
	if err := r.Reserve(pollMemoryPerRequestByte * len(r.Payload)); err != nil {
		return err
	}
	req.kind, req.ticket = kindPoll, cheapestTicket(r.User, admission.LaneLocal)
	s.inbox.enqueue(req)
	return nil
}

// startJournalRead runs replica.Answer.Read as a long read, and then responds.
func (l *loop) startJournalRead(req *request, read func() ([]byte, error), reply wire.ClientResponse) {
	one := &longRead{req: req, isAdmin: l.published.isAdmin(req.ticket.User)}
	one.run = func(state.Unsaved) time.Duration {
		began, err := time.Now(), errClientNotReading
		if !req.hasLostClient() { // the deadline of a poll only limits its wait
			reply.Result, err = read()
		}
		if err != nil {
			req.refuse(err)
		} else {
			req.done(reply, nil)
		}
		return time.Since(began)
	}
	if !l.longReads.add(one, nil) {
		req.refuse(replica.ErrTooManyReads)
	}
}

// journalSpanMin is the time that a full journal should cover, or else a mistake may be gone before anybody notices it.
const journalSpanMin = time.Hour

// addJournalStatus adds the journal's files to a status.
func (l *loop) addJournalStatus(status *Status) {
	u := l.store.JournalUsage()
	status.JournalDiskBytes, status.JournalGaps = uint64(u.Bytes), u.LostAppends+l.published.damagedJournalReads.Load()
	if !u.Oldest.IsZero() {
		status.JournalAgeMS = max(time.Since(u.Oldest).Milliseconds(), 0)
	}
	status.JournalIsShort = u.IsFull && status.JournalAgeMS < min(journalSpanMin, l.config.Journal.Age).Milliseconds()
}

// noteJournalDamage implements replica.JournalConfig.OnDamage.
func (s *Server) noteJournalDamage(err error) {
	s.published.damagedJournalReads.Add(1)
	s.log.Warn("a file of the journal cannot be read, so watches and history have a gap here", "error", err)
}
