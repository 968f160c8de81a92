package server

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/transport"
)

func TestHandshakesFollowTheMemory(t *testing.T) {
	for memory, want := range map[int64]int{
		0: transport.DefaultHandshakesMax, 4 << 30: transport.DefaultHandshakesMax, 256 << 20: 81, 1 << 20: 40,
	} {
		require.Equal(t, want, (&Config{MemoryBytes: memory}).handshakesMax(), "with %d bytes", memory)
	}
}

func TestInvalidLimitForKeysIsRejected(t *testing.T) {
	for _, keys := range []int{-1, 4001} {
		_, err := Open(Config{RequestKeys: keys}, nil)
		require.ErrorContains(t, err, "RequestKeys")
	}
}
