package server

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
)

// call is a request that the replica is processing.
type call struct {
	id              epaxos.ProposalID // set by enqueue
	request         epaxos.Request
	footprint       epaxos.Footprint
	read            *replica.Read          // if set, replaces request and footprint
	poll            *replica.Poll          // if set, replaces request and footprint
	inspect         func() ([]byte, error) // if set, replaces request and footprint
	reserve         func(bytes int) error  // see gateway.Request; may be nil
	deadline        time.Time              // zero if there is none
	unread          func() bool            // whether the client will not read a response soon; may be nil
	done            func(Reply, error)
	snapshotPart    bool   // read contains the key before a part of a snapshot
	client          string // name and address of the client, if known
	progress        writeProgress
	rightsConfirmed bool // see confirmRights

	// These fields belong to the scheduler.
	class         callClass
	cost          cost
	ops           int // see operationCounter; 0 if unknown
	window        *window
	load          int           // what the call holds of window; 0 until it has started
	startBusyTime time.Duration // scheduler.busyTime at its start
}

// user returns the user for whom the call counts.
func (c *call) user() string {
	switch {
	case c.poll != nil:
		return c.poll.User
	case c.read != nil && c.read.User != "":
		return c.read.User
	default:
		return c.request.User
	}
}

// refuse responds to a request that has no effect.
func (c *call) refuse(err error) { c.done(Reply{Outcome: NotApplied}, err) }

// abandoned reports whether the client is no longer interested in a response. Any goroutine can call it.
func (c *call) abandoned() bool { return c.overdue() || c.unread != nil && c.unread() }

func (c *call) overdue() bool { return !c.deadline.IsZero() && time.Now().After(c.deadline) }

// abortReason returns the reason why a request was not executed.
func (c *call) abortReason() error {
	switch {
	case c.overdue():
		return ErrDeadline
	case c.abandoned():
		return errUnread
	default:
		return errAborted
	}
}

// callTable contains the requests that are still being processed. Except for lastID, only the event loop uses it.
type callTable struct {
	lastID     atomic.Uint64
	open       map[epaxos.ProposalID]*call
	lastExpiry time.Time // last run of expireCalls
}

// expiryInterval is the interval at which deadlines are checked.
const expiryInterval = 100 * time.Millisecond

// respond returns the results of a turn to the clients. They share one token, except for those of snapshots.
func (s *Server) respond(answers []replica.Answer) {
	var token []byte
	executed := s.now()
	for i := range answers {
		a := &answers[i]
		c := s.calls.open[a.Proposal]
		if c == nil {
			if a.Snapshot != nil {
				a.Snapshot.Close()
			}
			continue
		}
		c.window.adjust(c.load, s.scheduler.busyTime-c.startBusyTime)
		s.calls.remove(c.id)
		outcome, err := c.outcome(a)
		reply := Reply{Result: a.Result, Fast: a.Led.Fast, Outcome: outcome}
		if leader := a.Led.ID.Replica; leader != s.config.Replica {
			reply.home = leader
		}
		if a.Token.Epoch != 0 {
			if token == nil {
				token = wire.AppendToken(nil, &a.Token)
			}
			reply.token = token
		}
		if c.read != nil && c.read.Consistency == wire.Stale {
			reply.age = s.ageOf(a)
		}
		if a.Snapshot != nil {
			s.startQuery(c, a, reply)
		} else {
			c.done(reply, err)
			s.recordFinished(c, a, executed)
		}
	}
}

// writes reports whether a call is a write, and not a read, a poll or an inspection.
func (c *call) writes() bool {
	return c.read == nil && c.poll == nil && c.inspect == nil && !c.footprint.ReadsOnly()
}

// outcome returns whether a request took effect, and the error if it was not executed.
func (c *call) outcome(a *replica.Answer) (Outcome, error) {
	switch {
	case a.Aborted && c.poll != nil:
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
	case state.SessionGone:
		if !c.request.Session.Of(a.Token.History) {
			return Unknown, fmt.Errorf("%w: %w", a.Status, replica.ErrOtherHistory)
		}
	}
	return Unknown, a.Status
}

// awaited reports whether the client of a request is still waiting.
func (c *callTable) awaited(id epaxos.ProposalID) bool {
	one := c.open[id]
	return one != nil && !one.abandoned()
}

// remove removes a call and frees its place in the window of its user. It returns nil if the call is not open.
func (c *callTable) remove(id epaxos.ProposalID) *call {
	one := c.open[id]
	if one != nil {
		delete(c.open, id)
		one.window.load -= one.load
		one.load = 0
	}
	return one
}

// refuse fails a request that was never proposed.
func (c *callTable) refuse(id epaxos.ProposalID, err error) { c.remove(id).refuse(err) }

// expireCalls fails the requests that can be cancelled, if they are overdue or only read for a client that has left.
// All other requests stay open until they are executed, because we don't know their outcome before that.
func (s *Server) expireCalls(now time.Time) {
	if now.Sub(s.calls.lastExpiry) < expiryInterval {
		return
	}
	s.calls.lastExpiry = now
	late := map[*call]bool{} // decided once, because clients leave concurrently
	for _, c := range s.calls.open {
		if !c.deadline.IsZero() && now.After(c.deadline) || !c.writes() && c.unread != nil && c.unread() {
			late[c] = true
		}
	}
	if len(late) == 0 {
		return
	}
	refuse := func(c *call) {
		if c.overdue() {
			s.calls.refuse(c.id, ErrDeadline)
		} else {
			s.calls.refuse(c.id, errUnread)
		}
	}
	for _, c := range s.scheduler.remove(func(c *call) bool { return late[c] }) {
		delete(late, c)
		refuse(c)
	}
	for _, c := range slices.SortedFunc(maps.Keys(late), func(a, b *call) int { return cmp.Compare(a.id, b.id) }) {
		if s.cancelCall(c) {
			refuse(c)
		}
	}
}

// failAll fails all requests with an unknown outcome, because other replicas may still execute them.
func (c *callTable) failAll(err error) {
	for id, one := range c.open {
		delete(c.open, id)
		one.done(Reply{Outcome: Unknown}, err)
	}
}
