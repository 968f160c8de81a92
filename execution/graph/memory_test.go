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
	for slot := range count {
		g.Commit(id(1, 1+slot), &epaxos.Command{Requests: []epaxos.Request{{Payload: make([]byte, 64<<10)}}}, nil)
	}
	g.Peek()
	g.Yield()
	require.Len(t, g.sequences[0].vertices, count)
	for range count / 2 {
		executed := weak.Make(g.Pop().Command)
		runtime.GC()
		require.True(t, executed.Value() == nil, "violation of boundedness: an executed command stays")
	}
	runtime.KeepAlive(g)
}

func TestJoinedSequenceCountsItsExecutedCommands(t *testing.T) {
	joined := join([]sequence{{vertices: make([]Vertex, 2), executedBytes: 100}}, sequence{vertices: make([]Vertex, 1)})
	require.Equal(t, 100, joined.executedBytes, "violation of boundedness: the array still keeps these commands")
}

func TestUnusedKeysKeepNoLongLists(t *testing.T) {
	const count = 4 * freeListCapMax
	g := New(threeVoters())
	for slot := range count {
		g.Commit(id(1, 1+slot), &epaxos.Command{Footprint: epaxos.Footprint{{Key: "k", Mode: epaxos.Write}}}, nil)
	}
	g.keys.flush()
	for range count {
		g.Peek()
		g.Pop()
	}
	require.Len(t, g.keys.free, 1)
	for _, list := range g.keys.free[0].lists {
		require.LessOrEqual(t, cap(list.vertices), freeListCapMax, "violation of boundedness")
	}
}
