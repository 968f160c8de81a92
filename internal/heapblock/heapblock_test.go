package heapblock

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyLargeBlocksBecomeSparse(t *testing.T) {
	for _, packed := range []int{0, packedMin - 1, packedMin, 100 * packedMin} {
		var u Occupancy
		u.NoteRemoved() // before the blocks exist
		u.Reset()
		u.NotePacked(packed)
		for range packed / wasteDivisor {
			u.NoteRemoved()
		}
		require.False(t, u.IsSparse())
		u.NoteRemoved()
		require.Equal(t, packed >= packedMin, u.IsSparse())
	}
}
