package share

// Budget divides the work of one turn between users whose requests are served in the order of their arrival. When the
// budget is spent, a user who has spent less than a sixteenth of it is still served, so nobody waits behind the backlog
// of another user.
//
// Work is measured in fractions of the budget. The zero value is a budget of which nothing is spent.
type Budget struct {
	totalSpent float64
	spent      map[string]float64
}

// Allows reports whether another request of a user may be served in this turn.
func (b *Budget) Allows(user string) bool { return b.totalSpent < 1 || b.spent[user] < 1./16 }

// Spend records work that was done for a user.
func (b *Budget) Spend(user string, fraction float64) {
	if b.spent == nil {
		b.spent = map[string]float64{}
	}
	b.totalSpent += fraction
	b.spent[user] += fraction
}
