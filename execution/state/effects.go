package state

import (
	"errors"
	"fmt"

	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// How all replicas execute a call of an application's command. Only its leader has run the function, and has recorded
// its reads and writes as steps. Each replica takes these steps again. If they return what the leader has seen, the
// writes stay. Otherwise, they are undone, and the leader tries again (rule Y5 of docs/internals/protocol). None of
// this uses code of the application, so no function can make replicas differ.

// executeEffects executes a call of an application's command from format level 3 on, if its user has the rights. It
// only checks the keys in the recorded steps. The replica that accepted the call has checked its whole footprint.
func (s *State) executeEffects(m *Machine, a attempt) (Result, error) {
	e, err := wire.DecodeEffects(a.Effects)
	if err != nil {
		return Result{Status: Failed, Failure: newFailure(err).withCommandName(m, a.Payload)}, nil
	}
	u, err := s.User(a.User)
	if err != nil {
		return Result{}, err
	}
	if !u.Admin && !permits(RightsDuring(u, m, a.Payload), e.Footprint()) {
		return Result{Status: Forbidden}, nil
	}
	return s.applyEffects(m, a, &e)
}

// applyEffects repeats the recorded steps of a call. If the leader must try the call again, for example because a step
// reads another value than it has seen, the result is Deferred without a NextBudget.
func (s *State) applyEffects(m *Machine, a attempt, e *wire.Effects) (Result, error) {
	switch e.Ending {
	case wire.EndReturned, wire.EndFailed:
	case wire.EndOverBudget:
		return s.budgets.exceededResult(a.Request, e.NeededBytes), nil
	default:
		return Result{Status: Deferred}, nil
	}
	s.changeSource.IsFinal = e.Final
	s.changeSource.Build = e.Build
	isStale := true // stays true if a step exceeds the budget, which it has not done at the leader
	_, err := s.runFunction(m, a.footprint, a.budget, func(view execution.View) ([]byte, error) {
		same, err := m.builtin.Repeat(view, e)
		isStale = err == nil && !same
		if err == nil && (isStale || e.Ending == wire.EndFailed) {
			view.Undo()
		}
		return nil, err
	})
	failure, failed := errors.AsType[*Failure](err)
	switch {
	case failed: // the leader has recorded a step that no replica can take
	case err != nil && !errors.Is(err, OverBudget):
		return Result{}, fmt.Errorf("repeat the steps of a call: %w", err)
	case isStale:
		return Result{Status: Deferred}, nil
	case e.Ending == wire.EndReturned:
		return Result{Value: e.Result}, nil
	default:
		failure = &Failure{Refusal: execution.Refusal(e.Refusal), text: e.Text}
	}
	return Result{Status: Failed, Failure: failure.withCommandName(m, a.Payload)}, nil
}
