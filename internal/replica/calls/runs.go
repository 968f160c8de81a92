package calls

import (
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// A function that is slow or hangs must not stop the event loop (rule Y8). The loop waits for EventLoopWaitMax, and
// then leaves the function its forecast, on a pinned state. After RunTimeMax, the call fails. Go cannot stop the
// function, so it still counts towards SlowRunsMax until it ends.

// Runner runs the functions of calls in other goroutines.
type Runner interface {
	// Run begins to run a function of a command, and waits for at most EventLoopWaitMax. It returns nil if the function
	// has ended by then.
	Run(command string, function func()) Running
	// NewMutex returns a lock for what the node shares with such a function.
	NewMutex() state.Mutex
}

// Running is a function that the event loop has left behind. When it ends, the node must get a turn.
type Running interface {
	HasEnded() bool
	// GiveUp is called once if the function has not ended after RunTimeMax.
	GiveUp()
}

// inlineRunner is the Runner of a node without goroutines.
type inlineRunner struct{}

func (inlineRunner) Run(_ string, function func()) Running {
	function()
	return nil
}

func (r inlineRunner) NewMutex() state.Mutex { return r }
func (inlineRunner) Lock()                   {}
func (inlineRunner) Unlock()                 {}

// run is one run of a function.
type run struct {
	effects  wire.Effects // belongs to the function until it has ended
	command  string
	user     string
	beganAt  time.Duration
	forecast *state.Forecast

	// These are only set if the function is slow, so that the event loop has stopped waiting for it.
	function    Running
	pinnedState storage.Snapshot
	result      *wire.Effects // set when it has ended, or is overdue
}

// runFunction runs the function of a call on the forecast. If that takes long, it leaves the forecast to the function.
func (t *Tracker) runFunction(
	now time.Duration, call Request, request epaxos.Request, budget int,
) (wire.Effects, error) {
	r := &run{command: call.Command, user: request.User, beganAt: now, forecast: t.forecast}
	footprint := call.Footprint
	began := t.config.Stopwatch()
	r.function = t.config.Runner.Run(r.command, func() { r.effects = r.forecast.Run(&request, footprint, budget) })
	took := t.config.Stopwatch() - began
	t.waitedThisTurn += took
	t.config.Charge(r.user, took)

	if r.function == nil {
		if r.effects.Ending == 0 || r.effects.Ending == wire.EndDeclined {
			t.forecast = nil // it may have a part of the writes
		}
		return r.finalEffects(), nil
	}
	t.forecast = nil
	t.slowRuns = append(t.slowRuns, r)
	call.slowRun = r
	return wire.Effects{Ending: wire.EndRunning}, t.pinState(r, footprint)
}

// pinState lets a slow function continue on a copy of the applied state, which is about to change.
func (t *Tracker) pinState(r *run, footprint epaxos.Footprint) error {
	return r.forecast.Detach(footprint, func() (storage.Reader, state.Unsaved, error) {
		pinned, err := t.config.PinSaved()
		if err != nil {
			return nil, nil, fmt.Errorf("pin the state for a call: %w", err)
		}
		r.pinnedState = pinned
		return pinned, t.state.UnsavedOf(footprint), nil
	})
}

// finalEffects returns the effects of a function that has ended.
func (r *run) finalEffects() wire.Effects {
	if r.effects.Ending == 0 {
		return failedEffects(ExitedText)
	}
	return r.effects
}

// CheckRuns gives a result to the slow functions that have ended or are overdue, and forgets those that have ended.
func (t *Tracker) CheckRuns(now time.Duration) {
	t.slowRuns = slices.DeleteFunc(t.slowRuns, func(r *run) bool {
		hasEnded := r.function.HasEnded()
		switch {
		case r.result != nil:
		case hasEnded:
			t.endRun(now, r, r.finalEffects())
		case now-r.beganAt >= RunTimeMax:
			r.function.GiveUp()
			t.endRun(now, r, failedEffects(OverdueText))
		}
		return hasEnded
	})
}

func (t *Tracker) endRun(now time.Duration, r *run, result wire.Effects) {
	r.forecast.Close()
	if r.pinnedState != nil {
		r.pinnedState.Close()
	}
	r.result = &result
	t.waitersNeedCheck = true
	t.config.Charge(r.user, now-r.beganAt)
}

// countSlowRuns returns how many slow functions of a command run, and how many of them are overdue.
func (t *Tracker) countSlowRuns(command string) (all, overdue int) {
	for _, r := range t.slowRuns {
		if r.command != command {
			continue
		}
		all++
		if r.result != nil {
			overdue++
		}
	}
	return all, overdue
}

// allRunsAreOverdue reports whether all runs that a command may have are overdue.
func (t *Tracker) allRunsAreOverdue(command string) bool {
	_, overdue := t.countSlowRuns(command)
	return overdue >= SlowRunsMax
}

// mustAwaitRun reports whether a command has as many runs as it may, and one of them will end or be overdue soon.
func (t *Tracker) mustAwaitRun(command string) bool {
	all, overdue := t.countSlowRuns(command)
	return all >= SlowRunsMax && overdue < all
}

// awaitsRuns reports whether a call waits for its function.
func (t *Tracker) awaitsRuns() bool {
	return slices.ContainsFunc(t.slowRuns, func(r *run) bool { return r.result == nil })
}
