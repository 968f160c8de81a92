package sim

import (
	"bytes"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
)

// sessionModel is a model of the rules O. We use it to decide whether a request should take effect, and to check the
// responses of replicas.
//
// We only need one model for all replicas, since the changes of a session are executed in the same order everywhere,
// and so are its requests relative to these changes and to their own copies. When a request is executed for the first
// time by any replica, the model is therefore in the state that is needed to judge it.
type sessionModel struct {
	known    map[epaxos.SessionID]*session
	opened   []epaxos.SessionID
	verdicts map[place]bool // by request: whether it takes effect
	given    map[epaxos.SessionID]bool
}

type session struct {
	floor, version uint64
	brief          bool // it must have ended at the end of the run
	gone           bool
	ends           map[uint64]outcome
}

// outcome is the final outcome of a request.
type outcome struct {
	at      place // position of the copy that took effect
	applied bool  // false if a settlement has ruled it out
}

// briefTTL is the longest TTL, in milliseconds, of sessions that must have ended at the end of a run.
const briefTTL = 3000

func newSessions() *sessionModel {
	return &sessionModel{
		known: map[epaxos.SessionID]*session{}, given: map[epaxos.SessionID]bool{}, verdicts: map[place]bool{},
	}
}

// applies reports whether a request must take effect, or be skipped.
func (s *sessionModel) applies(v *graph.Vertex, i int) bool {
	request := &v.Command.Requests[i]
	if request.Session.IsZero() {
		return true
	}
	at := place{v.ID, i}
	applied, judged := s.verdicts[at]
	if !judged {
		applied = s.judge(at, request)
		s.verdicts[at] = applied
	}
	return applied
}

// judge updates the model when any replica executes a request for the first time.
func (s *sessionModel) judge(at place, request *epaxos.Request) (applied bool) {
	of := s.known[request.Session]
	if request.Number == 0 {
		op, err := wire.DecodeSessionOp(request.Payload)
		switch {
		case err != nil:
		case op.Kind.Opens() && of == nil:
			s.known[request.Session] = &session{floor: 1, brief: op.TTL <= briefTTL, ends: map[uint64]outcome{}}
			s.opened = append(s.opened, request.Session)
		case of != nil && !of.gone:
			of.change(&op)
		}
		return false
	}
	switch {
	case of == nil || of.gone:
		return false
	case !of.takes(request.Number):
		return false
	}
	if _, known := of.ends[request.Number]; known {
		return false
	}
	of.ends[request.Number] = outcome{at: at, applied: true}
	return true
}

// takes reports whether a number is in the window of the session (rule O6).
func (s *session) takes(number uint64) bool {
	return number >= s.floor && number < s.floor+wire.SessionWindow
}

func (s *session) change(op *wire.SessionOp) {
	switch op.Kind {
	case wire.SessionKeep:
		s.version++
	case wire.SessionCheckpoint:
		s.floor = max(s.floor, min(op.Number, s.floor+wire.SessionWindow))
	case wire.SessionSettle:
		if _, known := s.ends[op.Number]; !known && s.takes(op.Number) {
			s.ends[op.Number] = outcome{}
		}
	case wire.SessionExpire:
		s.gone = op.Version == s.version
	case wire.SessionClose:
		s.gone = true
	default:
	}
}

// checkAnswer checks the response to a copy of a request.
func (c *checker) checkAnswer(host int, id epaxos.SessionID, number uint64, a *replica.Answer) {
	of := c.sessions.known[id]
	known, settled := of.ends[number]
	fine := false
	switch a.Status {
	case state.Executed:
		fine = known.applied && bytes.Equal(a.Result, c.results[known.at])
	case state.NeverApplied:
		fine = settled && !known.applied
	case state.SessionGone:
		fine = of.gone
	case state.BelowFloor:
		fine = number < of.floor
	case state.BeyondWindow:
		fine = number >= wire.SessionWindow
	}
	if !fine {
		c.sim.violated("once", "r%d answers request %d of session %v with verdict %d and %x; floor %d, ended %v, "+
			"applied %v as %v with %x, settled %v", replicaOf(host), number, id, a.Status, a.Result, of.floor, of.gone,
			known.applied, known.at.id, c.results[known.at], settled && !known.applied)
	}
	if fine && known.applied && a.Status == state.Executed {
		c.mustSurvive(known.at.id)
	}
}

// checkSessionAnswer checks the response to an operation on a session.
func (c *checker) checkSessionAnswer(host int, id epaxos.SessionID, op *wire.SessionOp, r *wire.SessionResult) {
	of := c.sessions.known[id]
	fine := r.Session.Floor <= of.floor
	switch {
	case r.Gone:
		fine = of.gone
	case op.Kind == wire.SessionCheckpoint:
		applied := func(number uint64) bool { return number >= of.floor || of.ends[number].applied }
		fine = fine && !slices.ContainsFunc(r.Missing, applied) && r.Session.Floor >= op.Number
	case op.Kind == wire.SessionSettle:
		known, settled := of.ends[op.Number]
		switch r.Outcome {
		case wire.OutcomeApplied:
			fine = fine && known.applied && bytes.Equal(r.Result, c.results[known.at])
		case wire.OutcomeNotApplied:
			fine = fine && settled && !known.applied
		default:
			fine = fine && (op.Number < of.floor || op.Number >= wire.SessionWindow)
		}
	}
	if !fine {
		c.sim.violated("once", "r%d answers %+v on session %v with %+v; floor %d, version %d, ended %v, outcome %+v",
			replicaOf(host), *op, id, *r, of.floor, of.version, of.gone, of.ends[op.Number])
	}
}

// checkMissing checks which requests a checkpoint reports as not applied. It must be the only checkpoint that covers
// them.
func (c *checker) checkMissing(id epaxos.SessionID, from uint64, r *wire.SessionResult) {
	for number := from; number < r.Session.Floor; number++ {
		applied := c.sessions.known[id].ends[number].applied
		if missing := slices.Contains(r.Missing, number); missing == applied {
			c.sim.violated("once", "a checkpoint of session %v to %d: request %[4]d reported as missing: %[3]v, applied: %[5]v",
				id, r.Session.Floor, missing, number, applied)
			return
		}
	}
}

// checkNewSession checks that a client receives a new session of its own.
func (c *checker) checkNewSession(host int, r *wire.SessionResult) {
	s := c.sessions
	if s.known[r.ID] == nil || s.given[r.ID] || r.Gone || r.Session.Floor != 1 {
		c.sim.violated("once", "r%d opens session %+v; given before: %v", replicaOf(host), *r,
			s.given[r.ID])
	}
	s.given[r.ID] = true
}

// lingering returns a session that should have ended but has not.
func (s *sessionModel) lingering() (epaxos.SessionID, bool) {
	for _, id := range s.opened {
		if of := s.known[id]; of.brief && !of.gone {
			return id, true
		}
	}
	return epaxos.SessionID{}, false
}
