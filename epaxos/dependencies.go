package epaxos

import "slices"

// Dependencies is a vector with one slot for each voter, in the order of Membership.Voters. Slot s in column r includes
// every instance of voter r up to slot s whose initial command interferes with the command of the vector
// (docs/internals/protocol, rule D1). Thus, a vector describes the same set on every replica, even if some of the
// instances have not been received there.
type Dependencies []Slot

// Raise makes d the union of d and other, which must have the same length.
func (d Dependencies) Raise(other Dependencies) {
	for i, s := range other {
		d[i] = max(d[i], s)
	}
}

// Covers reports whether the vector includes this slot of the column. A nil vector covers nothing.
func (d Dependencies) Covers(column int, slot Slot) bool {
	return column < len(d) && slot <= d[column]
}

// CoversAll reports whether d is at least other in every column.
func (d Dependencies) CoversAll(other Dependencies) bool {
	for i, s := range other {
		if !d.Covers(i, s) {
			return false
		}
	}
	return true
}

// Equal reports whether both vectors describe the same set.
func (d Dependencies) Equal(other Dependencies) bool { return slices.Equal(d, other) }

// Clone copies the vector; nil stays nil.
func (d Dependencies) Clone() Dependencies { return slices.Clone(d) }
