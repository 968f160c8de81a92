package sim

import (
	"testing"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

// simulatorWithSession returns a simulator with an open session at floor 4. Request 5 was applied with the result
// "five", and request 6 was settled as not applied.
func simulatorWithSession() (*simulator, epaxos.SessionID) {
	sim := idleSimulator(1)
	s, id := sim.checker.sessions, sim.newSessionID()
	slot := epaxos.Slot(1)
	run := func(r epaxos.Request) bool {
		v := graph.Vertex{ID: instanceID(1, slot), Command: &epaxos.Command{Requests: []epaxos.Request{r}}}
		slot++
		return s.applies(&v, 0)
	}
	operate := func(op wire.SessionOp) {
		run(epaxos.Request{Session: id, Payload: wire.AppendSessionOp(nil, &op)})
	}
	operate(wire.SessionOp{Kind: wire.SessionOpen, TTLMillis: 1})
	operate(wire.SessionOp{Kind: wire.SessionKeepAlive})
	operate(wire.SessionOp{Kind: wire.SessionCheckpoint, Number: 4})
	run(epaxos.Request{Session: id, Number: 5})
	sim.checker.results[requestPosition{instanceID(1, 4), 0}] = []byte("five")
	operate(wire.SessionOp{Kind: wire.SessionSettle, Number: 6})
	return sim, id
}

func TestSessionsApply(t *testing.T) {
	for name, test := range map[string]struct {
		number  uint64
		applied bool
	}{
		"the next": {7, true}, "one left out": {4, true}, "a copy": {5, false}, "settled": {6, false}, "covered": {3, false},
		"the last": {3 + wire.SessionWindow, true}, "too far": {4 + wire.SessionWindow, false},
	} {
		sim, id := simulatorWithSession()
		v := graph.Vertex{ID: instanceID(2, 1), Command: &epaxos.Command{Requests: []epaxos.Request{{
			Session: id, Number: test.number,
		}}}}
		for again := range 2 { // the second time on another replica
			if got := sim.checker.sessions.applies(&v, 0); got != test.applied {
				t.Errorf("%s: applied %v, replica %d", name, got, again)
			}
		}
	}
}

func TestSessionsEnd(t *testing.T) {
	for name, test := range map[string]struct {
		op   wire.SessionOp
		gone bool
	}{
		"closed":               {wire.SessionOp{Kind: wire.SessionClose}, true},
		"expired":              {wire.SessionOp{Kind: wire.SessionExpire, Version: 1}, true},
		"kept alive meanwhile": {wire.SessionOp{Kind: wire.SessionExpire}, false},
	} {
		sim, id := simulatorWithSession()
		session := sim.checker.sessions.byID[id]
		session.apply(&test.op)
		if _, lingers := sim.checker.sessions.overdueSession(); session.ended != test.gone || lingers == test.gone {
			t.Errorf("%s: gone %v, lingers %v", name, session.ended, lingers)
		}
	}
}

func TestDetectsWrongStatus(t *testing.T) {
	for name, test := range map[string]struct {
		number uint64
		answer replica.Answer
		fine   bool
	}{
		"applied":                 {5, replica.Answer{Result: []byte("five")}, true},
		"with another result":     {5, replica.Answer{Result: []byte("six")}, false},
		"applied, never executed": {7, replica.Answer{Result: []byte("seven")}, false},
		"never applied":           {6, replica.Answer{Status: state.NeverApplied}, true},
		"never, though it was":    {5, replica.Answer{Status: state.NeverApplied}, false},
		"never, but not settled":  {7, replica.Answer{Status: state.NeverApplied}, false},
		"covered":                 {3, replica.Answer{Status: state.BelowFloor}, true},
		"not covered":             {4, replica.Answer{Status: state.BelowFloor}, false},
		"gone, and it is not":     {5, replica.Answer{Status: state.SessionGone}, false},
		"too far":                 {2000, replica.Answer{Status: state.BeyondWindow}, true},
		"too far, and it is not":  {9, replica.Answer{Status: state.BeyondWindow}, false},
	} {
		sim, id := simulatorWithSession()
		sim.checker.checkAnswer(0, id, test.number, &test.answer)
		if test.fine {
			wantNoViolation(t, sim.err)
		} else if sim.err == nil || sim.err.Invariant != "once" {
			t.Errorf("%s: %v", name, sim.err)
		}
	}
}

func TestDetectsWrongSessionResults(t *testing.T) {
	kept := wire.Session{Floor: 4}
	checkpoint := wire.SessionOp{Kind: wire.SessionCheckpoint, Number: 4}
	settle := func(number uint64) wire.SessionOp { return wire.SessionOp{Kind: wire.SessionSettle, Number: number} }
	for name, test := range map[string]struct {
		op     wire.SessionOp
		result wire.SessionResult
		fine   bool
	}{
		"kept":                {wire.SessionOp{Kind: wire.SessionKeepAlive}, wire.SessionResult{Session: kept}, true},
		"gone, and it is not": {wire.SessionOp{Kind: wire.SessionKeepAlive}, wire.SessionResult{NotFound: true}, false},
		"a floor of its own": {wire.SessionOp{Kind: wire.SessionKeepAlive},
			wire.SessionResult{Session: wire.Session{Floor: 5}}, false},
		"checkpoint":             {checkpoint, wire.SessionResult{Session: kept, NotApplied: []uint64{1, 2, 3}}, true},
		"missing, and it is not": {checkpoint, wire.SessionResult{Session: kept, NotApplied: []uint64{5}}, false},
		"too low":                {checkpoint, wire.SessionResult{Session: wire.Session{Floor: 3}}, false},
		"settled":                {settle(6), wire.SessionResult{Session: kept, Outcome: wire.OutcomeNotApplied}, true},
		"settled otherwise":      {settle(5), wire.SessionResult{Session: kept, Outcome: wire.OutcomeNotApplied}, false},
		"applied": {settle(5), wire.SessionResult{Session: kept, Outcome: wire.OutcomeApplied,
			Result: []byte("five")}, true},
		"with another result": {settle(5), wire.SessionResult{Session: kept, Outcome: wire.OutcomeApplied}, false},
		"no longer known":     {settle(2), wire.SessionResult{Session: kept, Outcome: wire.OutcomeUnknown}, true},
		"forgotten":           {settle(6), wire.SessionResult{Session: kept, Outcome: wire.OutcomeUnknown}, false},
	} {
		sim, id := simulatorWithSession()
		sim.checker.checkSessionAnswer(0, id, &test.op, &test.result)
		if test.fine {
			wantNoViolation(t, sim.err)
		} else if sim.err == nil || sim.err.Invariant != "once" {
			t.Errorf("%s: %v", name, sim.err)
		}
	}
}

// TestDetectsDuplicateSessionID checks that two clients must not receive the same session.
func TestDetectsDuplicateSessionID(t *testing.T) {
	sim, id := simulatorWithSession()
	result := wire.SessionResult{ID: id, Session: wire.Session{Floor: 1}}
	sim.checker.checkNewSession(0, &result)
	wantNoViolation(t, sim.err)
	sim.checker.checkNewSession(0, &result)
	wantViolation(t, sim.err, "once", "given before: true")
}
