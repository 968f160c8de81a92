package epaxos

// ExecutedSlots says which instances of its epoch a saved state includes. Replicas execute commands that do not
// interfere in different orders, so the set may have gaps, and two vectors are its bounds. Both have an element for
// each voter of the epoch. They are nil if the set is unknown, as for the states that programs of format level 4 have
// sent.
type ExecutedSlots struct {
	Prefix  Dependencies // the state includes all instances up to here
	Highest Dependencies // it includes no command above; no-ops do not count
}

// NothingExecuted describes the state at the beginning of an epoch with this many voters.
func NothingExecuted(voters int) ExecutedSlots {
	return ExecutedSlots{Prefix: make(Dependencies, voters), Highest: make(Dependencies, voters)}
}

// IsKnown reports whether there are bounds.
func (s ExecutedSlots) IsKnown() bool { return s.Prefix != nil && s.Highest != nil }

// Covers reports whether a state certainly includes another one of the same epoch (rule M20). If a state has gaps, it
// does not cover itself, because the bounds do not show which instances it has between them.
func (s ExecutedSlots) Covers(other ExecutedSlots) bool {
	return s.IsKnown() && other.IsKnown() && s.Prefix.CoversAll(other.Highest)
}
