package server

import "time"

// The node needs regular ticks for its timeouts. Under a light load, waking a thread for one costs more than the tick
// itself. So a tick comes with an input if it can, and an idle replica ticks seldom.

// tickTimer decides which turns of the event loop tick. While inputs keep arriving, the timer fires half an interval
// late, and the first input after a whole interval brings the tick.
type tickTimer struct {
	timer    *time.Timer
	interval time.Duration

	usesIdleInterval bool          // the timer has a longer interval, and inputs bring no tick
	tickOnInputAt    time.Duration // when an input brings the tick
	firesAt          time.Duration // when the timer fires
	hadInput         bool          // since the last call of schedule
}

func newTickTimer(interval, now time.Duration) *tickTimer {
	return &tickTimer{
		timer:         time.NewTimer(interval),
		interval:      interval,
		tickOnInputAt: now + interval,
		firesAt:       now + interval,
	}
}

// schedule sets the next tick to one interval after now.
func (t *tickTimer) schedule(now time.Duration) {
	t.tickOnInputAt, t.firesAt = now+t.interval, now+t.interval
	if t.hadInput {
		t.firesAt += t.interval / 2
	}
	t.usesIdleInterval, t.hadInput = false, false
	t.timer.Reset(t.firesAt - now)
}

// scheduleIdle sets the next tick of a replica that has nothing to do.
func (t *tickTimer) scheduleIdle(interval time.Duration) {
	t.usesIdleInterval = true
	t.timer.Reset(interval)
}

// noteInput records that an input has arrived, and reports whether a tick is due, so that the turn for this input must
// also tick.
func (t *tickTimer) noteInput(now time.Duration) bool {
	t.hadInput = true
	return !t.usesIdleInterval && now >= t.tickOnInputAt
}

// tickLateness returns by how much the next tick is late.
func (t *tickTimer) tickLateness(now time.Duration) time.Duration {
	if t.usesIdleInterval {
		return 0
	}
	return max(0, now-t.firesAt)
}
