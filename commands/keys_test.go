package commands

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

func TestKeysCountOnceInAFixedOrder(t *testing.T) {
	base := Read("b").ReadPrefix("a")
	written, other := base.Write("b", "a", "b").Read("a"), base.Read("c")
	prefix := epaxos.Access{Mode: epaxos.Read, Range: true, Key: "a", End: "b"}
	got, err := written.footprint()
	require.NoError(t, err)
	require.Equal(t, epaxos.Footprint{{Mode: epaxos.Write, Key: "a"}, {Mode: epaxos.Write, Key: "b"}, prefix}, got)
	got, err = other.footprint()
	require.NoError(t, err)
	require.Equal(t, epaxos.Footprint{{Mode: epaxos.Read, Key: "b"}, {Mode: epaxos.Read, Key: "c"}, prefix}, got)
}

func TestDeclaringAKeyCopiesNoOthers(t *testing.T) {
	var keys Keys
	for i := range 1000 {
		keys = keys.Write(strconv.Itoa(i))
	}
	require.Same(t, keys.lastDeclaration, keys.Write("more").lastDeclaration.previous)
}
