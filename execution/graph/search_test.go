package graph

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

func TestLargeComponentComparesFewFootprints(t *testing.T) {
	const count, ranges = 200, 100
	var footprint epaxos.Footprint
	for i := range ranges {
		footprint = append(footprint, epaxos.Access{Mode: epaxos.Write, Range: true, Key: fmt.Sprint(i, "/"), End: fmt.Sprint(i, "0")})
	}
	g := New(threeVoters())
	for slot := range count {
		g.Commit(id(1, 1+slot), &epaxos.Command{Footprint: footprint}, epaxos.Dependencies{count, 0, 0})
	}
	require.Equal(t, count, g.Peek().ComponentSize)
	require.Less(t, int(g.searchWork), 10*count*ranges, "violation of boundedness: all pairs are compared")
}
