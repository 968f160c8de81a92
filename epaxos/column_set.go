package epaxos

import (
	"iter"
	"math/bits"
)

// columnSet is a set of voters, with a bit for each column.
type columnSet uint64

// columnSetOf returns the set with one voter.
func columnSetOf(column int) columnSet { return 1 << column }

func (s columnSet) has(column int) bool           { return s&columnSetOf(column) != 0 }
func (s columnSet) with(column int) columnSet     { return s | columnSetOf(column) }
func (s columnSet) count() int                    { return bits.OnesCount64(uint64(s)) }
func (s columnSet) contains(other columnSet) bool { return s&other == other }

// columns yields the voters in ascending order.
func (s columnSet) columns() iter.Seq[int] {
	return func(yield func(int) bool) {
		for rest := s; rest != 0; rest &= rest - 1 {
			if !yield(bits.TrailingZeros64(uint64(rest))) {
				return
			}
		}
	}
}
