package api

import (
	"cmp"
	"fmt"
)

// Position says how far a replica has come. After the loss of a quorum, the survivor with the highest position lacks
// the fewest writes.
type Position struct {
	LineageID LineageID `json:"history"`
	Epoch     uint64    `json:"epoch"`
	// Commands is the number of commands that it has executed in this epoch. It is 0 for a learner, which only copies
	// their effects.
	Commands uint64 `json:"commands"`
}

// Position returns the position of the replica.
func (s *Status) Position() Position {
	p := Position{LineageID: s.Members.LineageID, Epoch: s.Members.Epoch}
	for _, executed := range s.Executed {
		p.Commands += executed
	}
	return p
}

// Compare returns a positive number if p is ahead of other, a negative one if it is behind, and otherwise 0. Commands
// are counted from 0 in each epoch, and a later epoch begins with all commands of the earlier ones.
func (p Position) Compare(other Position) int {
	return cmp.Or(
		cmp.Compare(p.LineageID, other.LineageID),
		cmp.Compare(p.Epoch, other.Epoch),
		cmp.Compare(p.Commands, other.Commands),
	)
}

// String returns a text such as "epoch 2, command 17".
func (p Position) String() string { return fmt.Sprintf("epoch %d, command %d", p.Epoch, p.Commands) }
