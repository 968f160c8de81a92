package data

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// killDelay is the time between SIGTERM and SIGKILL.
const killDelay = 5 * time.Second

// watchdogScript runs in the process group of a command. Its input ends when this process ends, even if it was killed
// with SIGKILL. The script then ends the whole group.
const watchdogScript = `trap '' HUP INT QUIT TERM; read _; kill -TERM 0; sleep "$0"; kill -KILL 0`

// processGroup contains a command and all processes that it starts.
type processGroup struct {
	id            int // process ID of the watchdog, see watchdogScript
	watchdog      *exec.Cmd
	watchdogStdin io.Closer // input of the watchdog
}

// newProcessGroup starts a group whose processes get SIGTERM when this process dies, and SIGKILL after the grace time.
func newProcessGroup(grace time.Duration) (*processGroup, error) {
	seconds := strconv.FormatFloat(grace.Seconds(), 'f', 3, 64)
	guard := exec.Command("/bin/sh", "-c", watchdogScript, seconds)
	guard.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	alive, err := guard.StdinPipe()
	if err != nil {
		return nil, fmt.Errorf("start the guard of the command: %w", err)
	}
	if err := guard.Start(); err != nil {
		return nil, fmt.Errorf("start the guard of the command: %w", err)
	}
	return &processGroup{id: guard.Process.Pid, watchdog: guard, watchdogStdin: alive}, nil
}

func (g *processGroup) signal(s syscall.Signal) { _ = syscall.Kill(-g.id, s) } // fails only if the group is empty

// close ends what is left of the group: the watchdog, and processes that the command left behind.
func (g *processGroup) close(grace time.Duration) {
	_ = g.watchdog.Process.Kill()
	_ = g.watchdog.Wait()
	_ = g.watchdogStdin.Close()
	g.signal(syscall.SIGTERM)
	for end := time.Now().Add(grace); syscall.Kill(-g.id, 0) == nil && time.Now().Before(end); {
		time.Sleep(5 * time.Millisecond)
	}
	g.signal(syscall.SIGKILL)
}

// runChild runs a command in a process group of its own until it ends, the lock is lost, or ctx is cancelled by a
// signal. When it returns, there are no processes left in the group. It returns the exit code of the command.
func (r *lockRunner) runChild(ctx context.Context, lost <-chan struct{}, vars, command []string) (code int, err error) {
	// The command must be killed before the lock has a new holder, which limits the time between SIGTERM and SIGKILL. The
	// loss of a lock is noticed a tenth of its TTL before another process can acquire it. If this process crashes, there
	// is at least half of the TTL left.
	graceLost, graceDead := min(killDelay, r.ttl.TTL/20), min(killDelay, r.ttl.TTL/4)
	group, err := newProcessGroup(graceDead)
	if err != nil {
		return exitNotExecutable, err
	}
	grace := killDelay
	defer func() { group.close(grace) }()

	cmd := exec.Command(command[0], command[1:]...)
	cmd.Stdin = r.Env.ChildStdin()
	cmd.Stdout = r.Env.ChildStdout()
	cmd.Stderr = r.Env.Stderr
	cmd.Env = vars
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pgid: group.id}
	cmd.WaitDelay = killDelay
	defer setForeground(cmd)()
	if err := cmd.Start(); err != nil {
		code = exitNotExecutable
		if errors.Is(err, exec.ErrNotFound) || errors.Is(err, os.ErrNotExist) {
			code = exitNotFound
		}
		return code, fmt.Errorf("run %s: %w", command[0], err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = cmd.Wait() // ProcessState has the result
	}()
	interrupted, deadline := ctx.Done(), (<-chan time.Time)(nil)
	for {
		select {
		case <-ended:
			return childExitCode(cmd.ProcessState), nil
		case <-interrupted:
			interrupted, deadline = nil, time.After(grace)
			group.signal(syscall.SIGTERM)
		case <-lost:
			lost, grace = nil, graceLost
			deadline = time.After(grace)
			group.signal(syscall.SIGTERM)
		case <-deadline:
			group.signal(syscall.SIGKILL)
		}
	}
}

// childExitCode returns the exit code that a shell would report.
func childExitCode(state *os.ProcessState) int {
	if status, ok := state.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		return exitSignalBase + int(status.Signal())
	}
	return state.ExitCode()
}

// setForeground makes the process group of a command the foreground group of the terminal, provided that we are the
// foreground group now. Call the returned function to take the terminal back. Until then, Ctrl-Z is ignored, because
// no shell would be able to resume the command.
func setForeground(cmd *exec.Cmd) (restore func()) {
	terminal, ok := cmd.Stdin.(*os.File)
	if !ok {
		return func() {}
	}
	fd := int(terminal.Fd())
	if group, err := unix.IoctlGetInt(fd, unix.TIOCGPGRP); err != nil || group != unix.Getpgrp() {
		return func() {}
	}
	cmd.SysProcAttr.Foreground, cmd.SysProcAttr.Ctty = true, fd
	signal.Ignore(syscall.SIGTSTP, syscall.SIGTTOU)
	return func() {
		_ = unix.IoctlSetPointerInt(fd, unix.TIOCSPGRP, unix.Getpgrp()) // fails only if the terminal is gone
		signal.Reset(syscall.SIGTSTP, syscall.SIGTTOU)
	}
}
