package epaxos

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLongKeysCountTowardsTheLimitOfHomes(t *testing.T) {
	const limit = 1000
	h := newHomeSelector(Membership{Voters: []ReplicaID{1, 2, 3}}, limit)
	for round := range time.Duration(2) {
		now := round * time.Hour
		h.dropUncontended(now)
		require.Empty(t, h.keys)
		for i := range limit {
			h.observeCommand(now, Footprint{{Mode: Write, Key: fmt.Sprintf("%04096d", i)}}, 0, nil, true)
		}
		require.NotEmpty(t, h.keys)
		require.Less(t, len(h.keys)*4096, limit*256, "violation of boundedness: the keys take too much memory")
	}
}
