package epaxos

import (
	"fmt"
	"slices"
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
		require.Zero(t, h.keyCount)
		for i := range limit {
			h.observeCommand(now, commandOf(Access{Mode: Write, Key: fmt.Sprintf("%04096d", i)}), 0, nil, true)
		}
		require.NotEmpty(t, h.keys)
		require.Less(t, len(h.keys)*4096, limit*256, "violation of boundedness: the keys take too much memory")
	}
}

// Rule N6: ranges that are used once must not take the place of a busy one.
func TestRareRangesOnlyReplaceEachOther(t *testing.T) {
	h := newHomeSelector(Membership{Voters: []ReplicaID{1, 2, 3}}, 1000)
	list := func(n int) Access {
		a := Access{Mode: Read, Range: true, Key: fmt.Sprint(n, "/"), End: fmt.Sprint(n, "0")}
		h.observeCommand(time.Second, commandOf(a), 0, nil, true)
		return a
	}
	isTracked := func(a Access) bool {
		return slices.ContainsFunc(h.ranges, func(u *rangeUsage) bool { return u.access == a })
	}
	busy := list(0)
	list(0)
	for n := range 3 * homeRangesMax {
		require.True(t, isTracked(list(1+n)))
	}
	require.True(t, isTracked(busy))
	require.Len(t, h.ranges, homeRangesMax)
}

func commandOf(a Access) *Command { return &Command{Requests: []Request{{}}, Footprint: Footprint{a}} }
