package server

import (
	"runtime"
	"time"
)

// This file keeps light users from paying for time in which their request did not run (rule U8). If the machine is
// starved, the system stops a goroutine in the middle of a request, for a thousand times as long as the request takes.
// With one such pause, a light user would be in debt for seconds.

// pauseMin is the shortest pause that a pauseMeter looks for. A shorter one costs a light user little, and each look
// takes two system calls.
const pauseMin = 500 * time.Microsecond

// threadUsage is what the thread of a goroutine has used.
type threadUsage struct {
	processorTime time.Duration
	diskWaits     int64 // grows with each read of a file that was not in memory
}

// pauseMeter finds the pauses of one goroutine, by comparing the time that passes with that of its thread. Its zero
// value finds none.
type pauseMeter struct {
	readUsage func() threadUsage // nil unless it is measuring

	sampledAt       time.Duration
	usage           threadUsage   // at sampledAt
	pauseToSubtract time.Duration // the part of the last pause that subtractPause has not used yet
}

// begin starts measuring. It locks the goroutine to its thread, so the caller must call end before it waits for more
// work.
func (m *pauseMeter) begin(now time.Duration) {
	if hasThreadUsage {
		runtime.LockOSThread()
		m.readUsage = readThreadUsage
		m.restart(now)
	}
}

func (m *pauseMeter) end() {
	if m.readUsage != nil {
		runtime.UnlockOSThread()
		*m = pauseMeter{}
	}
}

// restart makes all time until now count as work, even if the goroutine has waited.
func (m *pauseMeter) restart(now time.Duration) {
	if m.readUsage != nil {
		m.sampledAt, m.usage = now, m.readUsage()
		m.pauseToSubtract = 0
	}
}

// sample finds out how long the goroutine was paused since the last sample, for subtractPause. It must be called at the
// beginning and at the end of each measured time.
func (m *pauseMeter) sample(now time.Duration) {
	m.pauseToSubtract = 0
	if m.readUsage == nil || now-m.sampledAt < pauseMin {
		return
	}
	passed, before := now-m.sampledAt, m.usage
	m.restart(now)
	if m.usage.diskWaits == before.diskWaits { // otherwise, the request itself may have caused the wait
		m.pauseToSubtract = max(passed-(m.usage.processorTime-before.processorTime), 0)
	}
}

// subtractPause returns a duration that has ended at the last call of sample, minus the pause found there. If the
// duration is passed in several parts, the pause is only subtracted once.
func (m *pauseMeter) subtractPause(took time.Duration) time.Duration {
	part := min(m.pauseToSubtract, took)
	m.pauseToSubtract -= part
	return took - part
}

// shouldMeasurePauses reports whether pauses should be measured now. That is needless while no user is limited. And an
// application's state machine may sleep or wait, which looks like a pause, although its caller must pay for it.
func (l *loop) shouldMeasurePauses() bool { return !l.allowance.IsUnlimited() && l.machine.IsBuiltin() }

// stopwatch returns the time for measuring the work of a user on the event loop.
func (l *loop) stopwatch() time.Duration {
	now := l.now()
	l.pauses.sample(now)
	return now
}

// charge makes a user pay for a time that has just been measured with stopwatch.
func (l *loop) charge(user string, took time.Duration) {
	l.allowance.Charge(user, l.pauses.subtractPause(took))
}
