package snapshots

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

func TestRangeSetAgreesWithAList(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	draw := func() wire.KeyRange {
		from := 'a' + r.Int32N(26)
		if r.IntN(20) == 0 {
			return wire.KeyRange{From: string(from)}
		}
		return wire.KeyRange{From: string(from), End: string(from + 1 + r.Int32N(3))}
	}
	for range 300 {
		var set rangeSet
		var list []wire.KeyRange
		for range 12 {
			added, read := draw(), draw()
			set.add(added)
			list = append(list, added)
			want := slices.ContainsFunc(list, func(l wire.KeyRange) bool {
				return (l.End == "" || read.From < l.End) && (read.End == "" || l.From < read.End)
			})
			require.Equal(t, want, set.overlaps(epaxos.Access{Range: true, Key: read.From, End: read.End}), "%v in %v", read, list)
		}
	}
}

func TestFullRangeSetHasAllKeys(t *testing.T) {
	var set rangeSet
	for i := range purgedRangesMax + 1 {
		require.False(t, set.overlaps(epaxos.Access{Key: "other"}))
		set.add(wire.KeyRange{From: fmt.Sprintf("%06d", i), End: fmt.Sprintf("%06d.", i)})
	}
	require.Len(t, set, 1)
	require.True(t, set.overlaps(epaxos.Access{Key: "other"}))
}
