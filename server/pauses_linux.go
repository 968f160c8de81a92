package server

import (
	"time"

	"golang.org/x/sys/unix"
)

// Linux can tell how much processor time one thread has used, which pauses.go needs.

const hasThreadUsage = true

// readThreadUsage takes the time from a clock, because that of getrusage is only updated every few milliseconds.
func readThreadUsage() threadUsage {
	var clock unix.Timespec
	var usage unix.Rusage
	// Neither call fails with these arguments.
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &clock)
	_ = unix.Getrusage(unix.RUSAGE_THREAD, &usage)
	return threadUsage{
		processorTime: time.Duration(clock.Nano()),
		diskWaits:     int64(usage.Majflt + usage.Inblock), //nolint:unconvert // it has 32 bits on some systems
	}
}
