package server

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/api"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica/calls"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// The function of an application's command may be slow, or never return. So it runs in a worker goroutine, and the
// event loop only waits briefly for it. Go cannot stop a goroutine. If a function hangs, we log its stack, and count it
// until it ends. If too many of one command hang, the replica refuses that command (rule Y8 of
// docs/internals/protocol).

// functionRunner implements calls.Runner. It also runs the calls that only read, and counts the failed and the hanging
// runs of each command.
type functionRunner struct {
	log  *slog.Logger
	wake func()

	// Only the event loop uses these.
	worker    *functionWorker // nil until it is needed, and after the loop has left it behind
	waitTimer *time.Timer
	// afterWait is called when the loop has waited for a function, whose caller must pay for that. It may be nil.
	afterWait func()

	mu              sync.Mutex
	faultsByCommand map[string]*functionFaults // by the ID of the command
	hasEverHung     atomic.Bool                // whether a function has ever been overdue
}

// functionFaults is what has gone wrong with one command at this replica.
type functionFaults struct {
	failureCount uint64
	failedAt     time.Time
	hangingCount int
}

// functionWorker is a goroutine that runs one function after another.
type functionWorker struct {
	functions chan func()
	ended     chan struct{} // receives after each function, and is closed when the goroutine ends
}

func newFunctionRunner(log *slog.Logger, wake func()) *functionRunner {
	return &functionRunner{
		log:             log,
		wake:            wake,
		waitTimer:       time.NewTimer(0),
		faultsByCommand: map[string]*functionFaults{},
	}
}

func startFunctionWorker() *functionWorker {
	w := &functionWorker{functions: make(chan func(), 1), ended: make(chan struct{}, 1)}
	go w.run()
	return w
}

func (w *functionWorker) run() {
	defer close(w.ended) // also if a function calls runtime.Goexit
	for function := range w.functions {
		runFunction(function)
		w.ended <- struct{}{}
	}
}

// runFunction marks the stack of a goroutine while it runs a function.
//
//go:noinline
func runFunction(function func()) { function() }

// NewMutex implements calls.Runner.
func (*functionRunner) NewMutex() state.Mutex { return new(sync.Mutex) }

// Run implements calls.Runner.
func (r *functionRunner) Run(command string, function func()) calls.Running {
	if r.worker == nil {
		r.worker = startFunctionWorker()
	}
	w := r.worker
	r.waitTimer.Reset(calls.EventLoopWaitMax)
	defer r.waitTimer.Stop()
	if r.afterWait != nil {
		defer r.afterWait()
	}
	w.functions <- function
	select {
	case _, isAlive := <-w.ended:
		if !isAlive {
			r.worker = nil
		}
		return nil
	case <-r.waitTimer.C:
	}
	r.releaseWorker()
	slow := &slowFunction{runner: r, command: command}
	go func() {
		<-w.ended
		slow.noteEnded()
		r.wake()
	}()
	return slow
}

// releaseWorker ends the worker of the event loop after its function.
func (r *functionRunner) releaseWorker() {
	if r.worker != nil {
		close(r.worker.functions)
		r.worker = nil
	}
}

// slowFunction implements calls.Running. It counts as hanging from GiveUp until it ends.
type slowFunction struct {
	runner  *functionRunner
	command string

	mu        sync.Mutex
	hasEnded  bool
	isHanging bool
}

func (f *slowFunction) HasEnded() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.hasEnded
}

// GiveUp counts the function as hanging, and logs its stack. Collecting stacks takes long, so another goroutine does
// that.
func (f *slowFunction) GiveUp() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.hasEnded {
		return
	}
	f.isHanging = true
	f.runner.noteHanging(f.command, 1)
	go func() {
		f.runner.log.Error("the function of a command does not end, so its call fails", "command",
			wire.CommandName(f.command), "after", calls.RunTimeMax, "stack", stacksIn(runFunction))
	}()
}

func (f *slowFunction) noteEnded() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.hasEnded = true
	if f.isHanging {
		f.runner.noteHanging(f.command, -1)
	}
}

// runReadOnlyCall runs a call that only reads, like state.Query. Its function may hang, and the node does not know of
// this call, so runReadOnlyCall itself gives up after calls.RunTimeMax.
func (r *functionRunner) runReadOnlyCall(
	saved storage.Reader, unsaved state.Unsaved, m *state.Machine, format uint32, req *request,
) ([]byte, error) {
	query := state.ForecastOf(saved, unsaved, m, req.Footprint, format, r.NewMutex())
	defer query.Close()
	var result []byte
	err := state.CallFailure(req.Command, calls.ExitedText) // unless the function returns
	w := startFunctionWorker()
	w.functions <- func() { result, err = query.Read(req.Footprint, req.Payload) }
	close(w.functions)
	select {
	case <-w.ended:
		return result, err
	case <-time.After(calls.RunTimeMax):
	}
	slow := &slowFunction{runner: r, command: req.Command}
	slow.GiveUp()
	go func() {
		<-w.ended
		slow.noteEnded()
	}()
	return nil, state.CallFailure(req.Command, calls.OverdueText)
}

func (r *functionRunner) updateFaults(command string, change func(*functionFaults)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.faultsByCommand[command] == nil {
		r.faultsByCommand[command] = &functionFaults{}
	}
	change(r.faultsByCommand[command])
}

func (r *functionRunner) noteHanging(command string, change int) {
	r.hasEverHung.Store(true)
	r.updateFaults(command, func(t *functionFaults) { t.hangingCount += change })
}

// noteFailure counts a call that has failed for another reason than a commands.Error.
func (r *functionRunner) noteFailure(command string) {
	r.updateFaults(command, func(t *functionFaults) { t.failureCount, t.failedAt = t.failureCount+1, time.Now() })
}

// hasTooManyHanging reports whether so many functions of a command hang that this replica refuses its calls.
func (r *functionRunner) hasTooManyHanging(command string) bool {
	if !r.hasEverHung.Load() {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	t := r.faultsByCommand[command]
	return t != nil && t.hangingCount >= calls.SlowRunsMax
}

// addStatus adds the commands that have failed or hung, and a warning for each that hangs.
func (r *functionRunner) addStatus(status *Status) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(r.faultsByCommand)) {
		t := r.faultsByCommand[id]
		one := api.FunctionStatus{Command: wire.CommandName(id), Failures: t.failureCount, Hanging: t.hangingCount}
		if t.failureCount > 0 {
			one.FailedMS = time.Since(t.failedAt).Milliseconds()
		}
		status.Functions = append(status.Functions, one)
		if t.hangingCount > 0 {
			status.Warnings = append(status.Warnings, fmt.Sprintf("the function of command %q does not end, and may keep a "+
				"processor busy: the log has its stack; fix it, and restart the replica", one.Command))
		}
	}
}
