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
