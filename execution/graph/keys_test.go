package graph

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

func TestReadsFindCommandsThatNoSearchHasIndexed(t *testing.T) {
	const count = 3*unindexedVerticesMax + 10
	g := New(threeVoters())
	last := epaxos.Footprint{{Key: "last", Mode: epaxos.Write}}
	for slot := 1; slot < count; slot++ {
		g.Learn(id(1, slot), &epaxos.Command{Footprint: epaxos.Footprint{{Key: "other", Mode: epaxos.Write}}})
		require.LessOrEqual(t, len(g.keys.unindexed), unindexedVerticesMax, "violation of boundedness: a flush takes long")
	}
	g.Learn(id(1, count), &epaxos.Command{Footprint: last})
	require.False(t, g.ConflictsExecuted(last, epaxos.Dependencies{count}),
		"violation of linearizability: a read does not wait for a write")
}
