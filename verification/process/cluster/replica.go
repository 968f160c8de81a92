package cluster

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// Replica is a data directory with the processes that use it, one after another.
type Replica struct {
	ID      epaxos.ReplicaID
	Name    string
	Addr    string // listen address
	DataDir string // data directory
	LogFile string // output of all processes
	Disk    *Disk  // its own file system, or nil
	Binary  string // program of the next processes, instead of Options.Binary

	cluster    *Cluster
	configPath string
	flags      []string
	outputFile *os.File
	process    *process     // the current or last process; nil before the first
	pid        atomic.Int64 // of process
}

// process is one run of a replica.
type process struct {
	cmd       *exec.Cmd
	mayExit   atomic.Bool   // an exit is expected, and does not count as a crash
	listening chan struct{} // closed when the process reports that it listens
	exited    chan struct{} // closed when the process has exited
}

// Running reports whether a process of the replica is running.
func (r *Replica) Running() bool {
	if r.process == nil {
		return false
	}
	select {
	case <-r.process.exited:
		return false
	default:
		return true
	}
}

// PID returns the ID of the current or last process. It may be called while another goroutine restarts the replica.
func (r *Replica) PID() int { return int(r.pid.Load()) }

// StartMayExit starts a process that is allowed to exit by itself, for example because its directory is corrupt.
// Otherwise, use Start.
func (r *Replica) StartMayExit() error {
	if r.Running() {
		return fmt.Errorf("replica %d is already running", r.ID)
	}
	if r.outputFile == nil {
		file, err := os.OpenFile(r.LogFile, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		if err != nil {
			return fmt.Errorf("open the log of a replica: %w", err)
		}
		r.outputFile = file
	}
	p := &process{listening: make(chan struct{}), exited: make(chan struct{})}
	p.mayExit.Store(true)
	binary := cmp.Or(r.Binary, r.cluster.options.Binary)
	p.cmd = exec.Command(binary, append([]string{"serve", "--config", r.configPath}, r.flags...)...)
	p.cmd.Stderr = r.outputFile
	p.cmd.Stdout = &outputMatcher{text: []byte("listens at " + r.Addr), found: p.listening, to: r.outputFile}
	if err := r.cluster.AtSite(r.ID, p.cmd.Start); err != nil {
		return fmt.Errorf("start replica %d: %w", r.ID, err)
	}
	r.process = p
	r.pid.Store(int64(p.cmd.Process.Pid))
	go r.reap(p)
	return nil
}

// Start starts the replica and returns when it listens. It must not exit by itself after that.
func (r *Replica) Start(ctx context.Context) error {
	if err := r.StartMayExit(); err != nil {
		return err
	}
	return r.awaitListening(ctx)
}

// startEmpty is like Start for a replica that waits, and runs the command that makes it a member.
func (r *Replica) startEmpty(ctx context.Context, command []string) error {
	if err := r.StartMayExit(); err != nil {
		return err
	}
	if result, err := r.cluster.Command(ctx, command...); err != nil || result.ExitCode != 0 {
		return errors.Join(err, result.Err())
	}
	return r.awaitListening(ctx)
}

func (r *Replica) awaitListening(ctx context.Context) error {
	p := r.process
	select {
	case <-p.listening:
		return r.ForbidExit()
	case <-p.exited:
		return fmt.Errorf("violation of progress: replica %d exited with %v instead of listening; see %s",
			r.ID, p.cmd.ProcessState, r.LogFile)
	case <-ctx.Done():
		return fmt.Errorf("violation of progress: replica %d does not report that it listens: %w", r.ID, context.Cause(ctx))
	}
}

// ForbidExit declares that the running process must not exit by itself.
func (r *Replica) ForbidExit() error {
	r.process.mayExit.Store(false)
	if !r.Running() { // it may already have exited
		return fmt.Errorf("violation of progress: replica %d exited with %v; see %s",
			r.ID, r.process.cmd.ProcessState, r.LogFile)
	}
	return nil
}

// SetFlags replaces the additional flags of serve for the next processes.
func (r *Replica) SetFlags(flags ...string) { r.flags = flags }

// AllowExit reverses ForbidExit, because another process is about to stop this one.
func (r *Replica) AllowExit() { r.process.mayExit.Store(true) }

func (r *Replica) reap(p *process) {
	err := p.cmd.Wait()
	mayExit := p.mayExit.Load()
	close(p.exited)
	if mayExit {
		return
	}
	select {
	case r.cluster.crashes <- fmt.Errorf("violation of progress: replica %d exited unexpectedly: %w; see %s",
		r.ID, errors.Join(err, errExited), r.LogFile):
	default: // the channel is full, and one crash is enough to fail the test
	}
}

var errExited = errors.New("the process has exited")

func (r *Replica) signalExit(signal os.Signal) error {
	if r.process == nil {
		return fmt.Errorf("replica %d was never started", r.ID)
	}
	r.process.mayExit.Store(true)
	if err := r.process.cmd.Process.Signal(signal); err != nil {
		return fmt.Errorf("send %v to replica %d: %w", signal, r.ID, err)
	}
	return nil
}

// awaitKilled waits for a killed process, and checks that SIGKILL was the reason for its exit.
func (r *Replica) awaitKilled() error {
	<-r.process.exited
	status, ok := r.process.cmd.ProcessState.Sys().(syscall.WaitStatus)
	if !ok || !status.Signaled() || status.Signal() != syscall.SIGKILL {
		return fmt.Errorf("violation of progress: replica %d exited with %v before it was killed",
			r.ID, r.process.cmd.ProcessState)
	}
	return nil
}

// Kill kills the process with SIGKILL. This is like a crash of the machine, except that the file system cache
// survives.
func (r *Replica) Kill() error {
	if err := r.signalExit(os.Kill); err != nil {
		return err
	}
	return r.awaitKilled()
}

// KillUnexpectedly kills the process as if it had crashed by itself.
func (r *Replica) KillUnexpectedly() error { return r.process.cmd.Process.Kill() }

// Terminate sends SIGTERM and returns the exit code.
func (r *Replica) Terminate(ctx context.Context) (int, error) {
	if err := r.signalExit(syscall.SIGTERM); err != nil {
		return -1, err
	}
	return r.Wait(ctx)
}

// Wait returns the exit code when the process has exited. It is -1 if a signal ended the process.
func (r *Replica) Wait(ctx context.Context) (int, error) {
	select {
	case <-r.process.exited:
		return r.process.cmd.ProcessState.ExitCode(), nil
	case <-ctx.Done():
		return -1, fmt.Errorf("violation of progress: replica %d does not exit: %w", r.ID, context.Cause(ctx))
	}
}

// Pause stops the process with SIGSTOP, and returns when it has stopped.
func (r *Replica) Pause(ctx context.Context) error {
	if err := r.process.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		return fmt.Errorf("stop replica %d: %w", r.ID, err)
	}
	for !isStopped(r.process.cmd.Process.Pid) {
		if !Sleep(ctx) {
			return fmt.Errorf("replica %d does not stop: %w", r.ID, context.Cause(ctx))
		}
	}
	return nil
}

// Resume continues a paused process.
func (r *Replica) Resume() error {
	if err := r.process.cmd.Process.Signal(syscall.SIGCONT); err != nil {
		return fmt.Errorf("continue replica %d: %w", r.ID, err)
	}
	return nil
}

// isStopped reports whether a process is stopped. Without /proc, it always returns true.
func isStopped(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return true
	}
	_, state, found := bytes.Cut(stat, []byte(") ")) // the name before this is in parentheses
	return found && len(state) > 0 && state[0] == 'T'
}

// Output returns the output of all processes so far.
func (r *Replica) Output() (string, error) {
	text, err := os.ReadFile(r.LogFile)
	if errors.Is(err, os.ErrNotExist) {
		return "", nil
	}
	return string(text), err
}

func (r *Replica) closeOutput() {
	if r.outputFile != nil {
		r.outputFile.Close() // the processes that wrote it have exited
	}
}

// Sleep waits between two polls of a condition. It returns false if the context has ended.
func Sleep(ctx context.Context) bool {
	timer := time.NewTimer(pollInterval)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}

const pollInterval = 20 * time.Millisecond

// outputMatcher copies the output of a process, and closes found when it contains text.
type outputMatcher struct {
	text  []byte
	found chan struct{}
	once  sync.Once
	to    *os.File
}

func (a *outputMatcher) Write(p []byte) (int, error) {
	if bytes.Contains(p, a.text) {
		a.once.Do(func() { close(a.found) })
	}
	return a.to.Write(p)
}
