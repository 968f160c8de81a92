package share

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEachBacklogGetsHalfAsMuchAsTheOneBefore(t *testing.T) {
	var b TurnBudget
	served := make([]int, 7)
	for i := range served {
		for user := string(rune('a' + i)); b.Allows(user); served[i]++ {
			b.Spend(user, 1./64)
		}
	}
	require.Equal(t, []int{64, 32, 16, 8, 4, 4, 4}, served)
}
