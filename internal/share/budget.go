package share

import "time"

// TurnBudget divides the work of one turn between users whose requests wait in one queue. A user may spend as much as
// is left of two budgets, and at least a sixteenth of one. So nobody waits behind the backlog of another user, and a
// turn takes less than two budgets and these sixteenths. Backlogs that follow each other get one budget, a half, a
// quarter and so on. If n users alternate, each gets 2/(n+1).
//
// Work is measured in fractions of the budget. The zero value is a budget of which nothing is spent.
type TurnBudget struct {
	// Stopwatch returns a monotonic time. If it is set, work counts at least as the time that it has taken, and TimeLimit
	// is the whole budget. This catches the work that the caller's estimates miss.
	Stopwatch func() time.Duration
	TimeLimit time.Duration
	Charge    func(user string, took time.Duration) // receives the measured times; may be nil

	totalSpentFraction float64
	spentFractions     map[string]float64
	beganAt            time.Duration
}

// Allows reports whether another request of a user may be served in this turn.
func (b *TurnBudget) Allows(user string) bool {
	return b.spentFractions[user] < max(2-b.totalSpentFraction, 1./16)
}

// StartStopwatch starts the stopwatch for the next call to Spend. It must be called if there is a stopwatch.
func (b *TurnBudget) StartStopwatch() {
	if b.Stopwatch != nil {
		b.beganAt = b.Stopwatch()
	}
}

// Spend records work that was done for a user.
func (b *TurnBudget) Spend(user string, fraction float64) {
	if b.Stopwatch != nil {
		took := b.Stopwatch() - b.beganAt
		fraction = max(fraction, float64(took)/float64(b.TimeLimit))
		if b.Charge != nil {
			b.Charge(user, took)
		}
	}
	if b.spentFractions == nil {
		b.spentFractions = map[string]float64{}
	}
	b.totalSpentFraction += fraction
	b.spentFractions[user] += fraction
}
