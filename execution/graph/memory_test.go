package graph

import (
	"runtime"
	"testing"
	"weak"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

func TestBacklogKeepsNoLargeExecutedCommands(t *testing.T) {
	const count = 20
	g := New(threeVoters())
	for slot := range count { // one component
		g.Commit(id(1, 1+slot), &epaxos.Command{
			Requests: []epaxos.Request{{Payload: make([]byte, 64<<10)}}, Footprint: epaxos.Footprint{{Key: "k", Mode: epaxos.Write}},
		}, epaxos.Dependencies{count})
	}
	require.Equal(t, count, g.Peek().ComponentSize)
	g.searchQueue = nil // its entries leave with the next search
	for range count / 2 {
		executed := weak.Make(g.Pop().Command)
		runtime.GC()
		require.True(t, executed.Value() == nil, "violation of boundedness: an executed command stays")
	}
	runtime.KeepAlive(g)
}

func TestUnusedKeysKeepNoLongLists(t *testing.T) {
	const count = 4 * freeListCapMax
	g := New(threeVoters())
	for slot := range count {
		g.Commit(id(1, 1+slot), &epaxos.Command{Footprint: epaxos.Footprint{{Key: "k", Mode: epaxos.Write}}}, nil)
	}
	g.keys.indexNewVertices()
	for range count {
		g.Peek()
		g.Pop()
	}
	require.Len(t, g.keys.free, 1)
	for _, list := range g.keys.free[0].lists {
		require.LessOrEqual(t, cap(list.vertices), freeListCapMax, "violation of boundedness")
	}
}
