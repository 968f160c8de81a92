package share

import "time"

// exemptionInterval is how often a PauseExemption ignores the pauses.
const exemptionInterval = 500 * time.Millisecond

// PauseExemption regularly exempts a round of work from the pauses of a Throttle, so that the work never stops. The
// zero value is ready to use.
type PauseExemption struct{ nextAt time.Duration }

// PausesApply reports whether the round of work at this time must leave out the users that t pauses. t may be nil.
func (l *PauseExemption) PausesApply(now time.Duration, t Throttle) bool {
	if now < l.nextAt {
		return t != nil
	}
	l.nextAt = now + exemptionInterval
	return false
}
