package replica

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// A function that is slow or hangs must not stop the event loop (rule Y8 of docs/internals/protocol).

// Runner runs the functions of calls in other goroutines.
type Runner interface {
	// Run begins to run a function of a command, and waits for at most CallWaitMax. It returns nil if the function has
	// ended by then. Otherwise, hasEnded reports whether it has ended since, after which the caller must run a turn.
	Run(command string, function func()) (hasEnded func() bool)
	// NewMutex returns a lock for what the node shares with such a function.
	NewMutex() state.Mutex
}

// inlineRunner is the Runner of a node without goroutines.
type inlineRunner struct{}

func (inlineRunner) Run(_ string, function func()) func() bool {
	function()
	return nil
}

func (r inlineRunner) NewMutex() state.Mutex { return r }
func (inlineRunner) Lock()                   {}
func (inlineRunner) Unlock()                 {}

// The reasons why a function fails without having returned.
var (
	OverdueText = fmt.Sprintf("its function has not ended after %v", CallTimeMax)
	StuckText   = fmt.Sprintf("%d earlier calls still run at this replica: see its log, and restart it", SlowRunsMax)
	ExitedText  = "its function has called runtime.Goexit"
)

// run is one run of a function.
type run struct {
	effects wire.Effects // belongs to the function until it has ended

	// The other fields are only for a slow one.
	command, user string
	beganAt       time.Duration
	hasEnded      func() bool
	forecast      *state.Forecast
	pinned        storage.Snapshot
	result        *wire.Effects // set when it has ended, or is overdue
}

// runFunction runs a function on the forecast. If that takes long, it leaves the forecast to the function.
func (n *Node) runFunction(call *waitingRequest, request epaxos.Request, budget int) wire.Effects {
	r, forecast, footprint, lap := &run{}, n.calls.forecast, call.Footprint, n.newBudget()
	hasEnded := n.config.Runner.Run(call.Command, func() { r.effects = forecast.Run(&request, footprint, budget) })
	took := lap.lap()
	n.calls.waited += took
	n.charge(request.User, took)
	if hasEnded == nil {
		if r.effects.Ending == 0 || r.effects.Ending == wire.EndDeclined {
			n.calls.forecast = nil // it may have a part of the writes
		}
		return r.ended()
	}
	r.command, r.user, r.beganAt, r.hasEnded, r.forecast = call.Command, request.User, n.now, hasEnded, forecast
	err := forecast.Detach(footprint, func() (_ state.Reader, _ state.Unsaved, err error) {
		r.pinned, err = n.config.Store.At(n.savedGroup())
		return r.pinned, n.state.UnsavedOf(footprint), err
	})
	if err != nil {
		r.pinned, n.fatalErr = nil, cmp.Or(n.fatalErr, fmt.Errorf("pin the state for a call: %w", err))
	}
	n.calls.forecast, n.calls.slowRuns, call.slowRun = nil, append(n.calls.slowRuns, r), r
	return wire.Effects{Ending: wire.EndRunning}
}

// ended returns the effects of a function that has ended.
func (r *run) ended() wire.Effects {
	if r.effects.Ending == 0 {
		return failure(ExitedText)
	}
	return r.effects
}

// checkSlowRuns gives a result to the runs that have ended or are overdue, and forgets those that have ended.
func (n *Node) checkSlowRuns() {
	n.calls.slowRuns = slices.DeleteFunc(n.calls.slowRuns, func(r *run) bool {
		hasEnded := r.hasEnded()
		switch {
		case r.result != nil:
		case hasEnded:
			n.endRun(r, r.ended())
		case n.now-r.beganAt >= CallTimeMax:
			n.endRun(r, failure(OverdueText))
		}
		return hasEnded
	})
}

func (n *Node) endRun(r *run, result wire.Effects) {
	r.forecast.Close()
	if r.pinned != nil {
		r.pinned.Close()
	}
	r.result, n.calls.places.changed = &result, true
	n.charge(r.user, n.now-r.beganAt)
}

// countRuns returns how many slow functions of a command run, and how many of them are overdue.
func (t *callTracker) countRuns(command string) (all, overdue int) {
	for _, r := range t.slowRuns {
		if r.command == command {
			all++
		}
		if r.command == command && r.result != nil {
			overdue++
		}
	}
	return all, overdue
}

// isStuck reports whether all runs that a command may have are overdue. Go cannot stop them.
func (t *callTracker) isStuck(command string) bool {
	_, overdue := t.countRuns(command)
	return overdue >= SlowRunsMax
}

// mustAwaitRun reports whether a command has as many runs as it may, and one of them will end or be overdue soon.
func (t *callTracker) mustAwaitRun(command string) bool {
	all, overdue := t.countRuns(command)
	return all >= SlowRunsMax && overdue < all
}

// hasRuns reports whether the node waits for a function.
func (t *callTracker) hasRuns() bool {
	return slices.ContainsFunc(t.slowRuns, func(r *run) bool { return r.result == nil })
}
