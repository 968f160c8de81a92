package epochs

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

// Rule M15.
func TestBufferForTheNextEpochIsLimited(t *testing.T) {
	var b NextBuffer
	largest := &epaxos.Command{Requests: []epaxos.Request{{Payload: make([]byte, 4<<20+512<<10)}}}
	for range 10 {
		b.Add(1, epaxos.Envelope{Message: epaxos.PreAccept{ID: epaxos.InstanceID{Epoch: 2}, Command: largest}})
	}
	require.Len(t, b.Take(2), 4)
}
