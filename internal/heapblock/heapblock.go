// Package heapblock limits the memory that is wasted in blocks: the arrays into which a defragmentation copies small
// objects (docs/protocol.md, rule U23). Go keeps a whole array for as long as one of its elements is in use, and no
// share counts the others.
package heapblock

const (
	// packedMin is the number of objects below which the waste does not matter.
	packedMin = 512
	// Blocks are sparse when more than this part of their objects may be gone.
	wasteDivisor = 8
)

// Occupancy estimates how many elements of some blocks are still in use. The zero value is for a set of objects without
// blocks. It is not safe for concurrent use.
type Occupancy struct {
	packedCount, removedCount int
}

// NotePacked records that count further objects have been copied into blocks.
func (o *Occupancy) NotePacked(count int) { o.packedCount += count }

// NoteRemoved records that an object has left the set or was replaced, whether or not it was in a block.
func (o *Occupancy) NoteRemoved() { o.removedCount++ }

// Reset forgets the blocks, which the owner is about to replace.
func (o *Occupancy) Reset() { *o = Occupancy{} }

// IsSparse reports whether the blocks may have too many unused elements.
func (o *Occupancy) IsSparse() bool {
	return o.packedCount >= packedMin && o.removedCount > o.packedCount/wasteDivisor
}
