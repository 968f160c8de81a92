package share

import "time"

// Budget divides the work of one turn between users whose requests are served in the order of their arrival. When the
// budget is spent, a user who has spent less than a sixteenth of it is still served, so nobody waits behind the backlog
// of another user.
//
// Work is measured in fractions of the budget. The zero value is a budget of which nothing is spent.
type Budget struct {
	// Stopwatch returns a monotonic time. If it is set, work counts at least as the time that it has taken, and Time is
	// the whole budget. This catches the work that the caller's estimates miss.
	Stopwatch func() time.Duration
	Time      time.Duration

	totalSpent float64
	spent      map[string]float64
	started    bool
	countedTo  time.Duration // the time before it has been spent
}

// Allows reports whether another request of a user may be served in this turn. The first call starts the stopwatch.
func (b *Budget) Allows(user string) bool {
	if b.Stopwatch != nil && !b.started {
		b.started, b.countedTo = true, b.Stopwatch()
	}
	return b.totalSpent < 1 || b.spent[user] < 1./16
}

// Spend records the work that was done for a user since the last call.
func (b *Budget) Spend(user string, fraction float64) {
	if b.started {
		now := b.Stopwatch()
		fraction, b.countedTo = max(fraction, float64(now-b.countedTo)/float64(b.Time)), now
	}
	if b.spent == nil {
		b.spent = map[string]float64{}
	}
	b.totalSpent += fraction
	b.spent[user] += fraction
}
