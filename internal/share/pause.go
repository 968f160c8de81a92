package share

import "time"

// PausedInterval is how often a PauseLimiter ignores the pauses.
const PausedInterval = 500 * time.Millisecond

// PauseLimiter applies the pauses of a Throttle to recurring work that may be slowed down, but must not stop. The zero
// value is ready to use.
type PauseLimiter struct{ nextAt time.Duration }

// Applies reports whether the round of work at this time must leave out the users that t pauses. t may be nil.
func (l *PauseLimiter) Applies(now time.Duration, t Throttle) bool {
	if now < l.nextAt {
		return t != nil
	}
	l.nextAt = now + PausedInterval
	return false
}
