package sim

import (
	"bytes"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

// sessionModel is a model of exactly-once sessions (rules O). We use it to decide whether a request takes effect, and
// to check the responses of replicas.
//
// We only need one model for all replicas, since the changes of a session are executed in the same order everywhere,
// and so are its requests relative to their own copies, and to the changes that affect their numbers. When a request is
// executed for the first time by any replica, the model is therefore in the state that is needed to evaluate it.
type sessionModel struct {
	byID        map[epaxos.SessionID]*modelSession
	opened      []epaxos.SessionID
	takesEffect map[requestPosition]bool // by request: whether it takes effect
	issuedIDs   map[epaxos.SessionID]bool
	undone      map[requestPosition]bool // the requests that were executed, but count as not applied (rule X18)
	format      uint32                   // of the newest epoch
	window      uint64
}

type modelSession struct {
	model          *sessionModel
	floor, version uint64
	mustExpire     bool // whether it must have ended at the end of the run
	ended          bool
	outcomes       map[uint64]outcome
}

// outcome is the final outcome of a request.
type outcome struct {
	at      requestPosition // position of the copy that took effect
	applied bool            // whether it took effect; false if a settlement has ruled it out
}

// shortTTLMillisMax is the longest TTL, in milliseconds, of sessions that must have ended at the end of a run.
const shortTTLMillisMax = 3000

func newSessionModel() *sessionModel {
	return &sessionModel{
		byID: map[epaxos.SessionID]*modelSession{}, issuedIDs: map[epaxos.SessionID]bool{},
		takesEffect: map[requestPosition]bool{}, undone: map[requestPosition]bool{},
	}
}

// beginEpoch follows the first execution of a Reconfigure, which is after those of all commands of the old epoch.
func (s *sessionModel) beginEpoch(format uint32) {
	s.format, s.window = format, wire.SessionWindowMin
	if format > wire.FormatFirst {
		s.window = wire.SessionWindow
	}
}

// applies reports whether a request must take effect, or be skipped.
func (s *sessionModel) applies(v *graph.Vertex, i int) bool {
	request := &v.Command.Requests[i]
	if request.Session.IsZero() {
		return true
	}
	at := requestPosition{v.ID, i}
	applied, cached := s.takesEffect[at]
	if !cached {
		applied = s.applyRequest(at, request)
		s.takesEffect[at] = applied
	}
	return applied
}

// applyRequest updates the model when any replica executes a request for the first time.
func (s *sessionModel) applyRequest(at requestPosition, request *epaxos.Request) (applied bool) {
	session := s.byID[request.Session]
	if request.Number == 0 {
		op, err := wire.DecodeSessionOp(request.Payload)
		switch {
		case err != nil:
		case op.Kind.Opens() && session == nil:
			s.byID[request.Session] = &modelSession{
				model: s, floor: 1, mustExpire: op.TTLMillis <= shortTTLMillisMax, outcomes: map[uint64]outcome{},
			}
			s.opened = append(s.opened, request.Session)
		case session != nil && !session.ended:
			session.apply(&op)
		}
		return false
	}
	switch {
	case session == nil || session.ended:
		return false
	case !session.inWindow(request.Number):
		return false
	}
	if _, known := session.outcomes[request.Number]; known {
		return false
	}
	session.outcomes[request.Number] = outcome{at: at, applied: true}
	return true
}

// tookEffect reports whether a request was executed, and not undone.
func (s *modelSession) tookEffect(number uint64) bool {
	return s.outcomes[number].applied && !s.model.undone[s.outcomes[number].at]
}

// inWindow reports whether a number is in the window of the session (rule O6).
func (s *modelSession) inWindow(number uint64) bool {
	return number >= s.floor && number < s.floor+s.model.window
}

func (s *modelSession) apply(op *wire.SessionOp) {
	switch op.Kind {
	case wire.SessionKeepAlive:
		s.version++
	case wire.SessionCheckpoint:
		s.floor = max(s.floor, min(op.Number, s.floor+s.model.window))
	case wire.SessionSettle:
		if _, known := s.outcomes[op.Number]; !known && s.inWindow(op.Number) {
			s.outcomes[op.Number] = outcome{}
		}
	case wire.SessionExpire:
		s.ended = op.Version == s.version
	case wire.SessionClose:
		s.ended = true
	default:
	}
}

// checkAnswer checks the response to a copy of a request.
func (c *checker) checkAnswer(host int, id epaxos.SessionID, number uint64, a *replica.Answer) {
	session := c.sessions.byID[id]
	known, settled := session.outcomes[number]
	valid := false
	switch a.Status {
	case state.Executed:
		valid = known.applied && bytes.Equal(a.Result, c.results[known.at])
	case state.NeverApplied:
		valid = settled && !known.applied
	case state.SessionGone:
		valid = session.ended
	case state.BelowFloor:
		valid = number < session.floor
	case state.BeyondWindow:
		valid = number >= wire.SessionWindowMin
	}
	if !valid {
		c.sim.failf("once", "r%d answers request %d of session %v with status %d and %x; floor %d, ended %v, "+
			"applied %v as %v with %x, settled %v", replicaOf(host), number, id, a.Status, a.Result, session.floor,
			session.ended, known.applied, known.at.id, c.results[known.at], settled && !known.applied)
	}
	if valid && known.applied && a.Status == state.Executed {
		c.noteAcknowledged(known.at.id)
	}
}

// checkSessionAnswer checks the response to an operation on a session.
func (c *checker) checkSessionAnswer(host int, id epaxos.SessionID, op *wire.SessionOp, r *wire.SessionResult) {
	session := c.sessions.byID[id]
	valid := r.Session.Floor <= session.floor
	switch {
	case r.NotFound:
		valid = session.ended
	case op.Kind == wire.SessionCheckpoint:
		applied := func(number uint64) bool { return number >= session.floor || session.tookEffect(number) }
		valid = valid && !slices.ContainsFunc(r.NotApplied, applied) && r.Session.Floor >= op.Number
	case op.Kind == wire.SessionSettle:
		known, settled := session.outcomes[op.Number]
		switch r.Outcome {
		case wire.OutcomeApplied:
			valid = valid && session.tookEffect(op.Number) && bytes.Equal(r.Result, c.results[known.at])
		case wire.OutcomeNotApplied:
			valid = valid && settled && !session.tookEffect(op.Number)
		default:
			valid = valid && (op.Number < session.floor || op.Number >= wire.SessionWindowMin)
		}
	}
	if !valid {
		c.sim.failf("once", "r%d answers %+v on session %v with %+v; floor %d, version %d, ended %v, outcome %+v",
			replicaOf(host), *op, id, *r, session.floor, session.version, session.ended, session.outcomes[op.Number])
	}
}

// checkNotAppliedList checks which requests a checkpoint reports as not applied. It must be the only checkpoint that
// covers them.
func (c *checker) checkNotAppliedList(id epaxos.SessionID, from uint64, r *wire.SessionResult) {
	for number := from; number < r.Session.Floor; number++ {
		applied := c.sessions.byID[id].tookEffect(number)
		if _, missing := slices.BinarySearch(r.NotApplied, number); missing == applied {
			c.sim.failf("once", "a checkpoint of session %v to %d: request %[4]d reported as missing: %[3]v, applied: %[5]v",
				id, r.Session.Floor, missing, number, applied)
			return
		}
	}
}

// checkNewSession checks that a client receives a new session of its own.
func (c *checker) checkNewSession(host int, r *wire.SessionResult) {
	s := c.sessions
	if s.byID[r.ID] == nil || s.issuedIDs[r.ID] || r.NotFound || r.Session.Floor != 1 {
		c.sim.failf("once", "r%d opens session %+v; given before: %v", replicaOf(host), *r,
			s.issuedIDs[r.ID])
	}
	s.issuedIDs[r.ID] = true
}

// overdueSession returns a session that must expire and has not ended yet.
func (s *sessionModel) overdueSession() (epaxos.SessionID, bool) {
	for _, id := range s.opened {
		if session := s.byID[id]; session.mustExpire && !session.ended {
			return id, true
		}
	}
	return epaxos.SessionID{}, false
}
