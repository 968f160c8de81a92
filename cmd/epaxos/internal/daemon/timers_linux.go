package daemon

import (
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// Linux may delay the timers of a thread by its timer slack, in nanoseconds.
const (
	timerSlackDefaultNanos = 50_000
	timerSlackNanos        = 2_000_000
)

// raiseTimerSlack lets Linux delay the timers of the process by two milliseconds. While a process is busy, a thread of
// Go's runtime wakes up after every 20 microseconds plus the slack. With the default slack, it uses a tenth of our CPU
// time. A thread inherits the slack of its creator, so a change does not reach the runtime's thread, which is already
// running. We therefore set the slack and execute the program again, in the same process. So the caller must not have
// read any input yet.
func raiseTimerSlack() {
	slack, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	program, unknown := os.Executable()
	if err != nil || unknown != nil || slack != timerSlackDefaultNanos { // another slack may be ours, from before the Exec
		return
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if unix.Prctl(unix.PR_SET_TIMERSLACK, timerSlackNanos, 0, 0, 0) == nil {
		_ = unix.Exec(program, os.Args, os.Environ()) // if this fails, we only use more CPU time
	}
}
