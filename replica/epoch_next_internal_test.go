package replica

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica/peers"
)

// Rule S8: we keep no log position of a newcomer, so we must not vote for its messages once it is a member.
func TestMessagesOfNewcomersAreNotBuffered(t *testing.T) {
	n := &Node{probationOver: true}
	n.members.Epoch = 1
	next := epaxos.ReadQuery{Epoch: 2}
	n.step(&peers.Peer{Member: wire.Member{Replica: 2}, Kind: peers.CurrentMember}, next)
	require.Len(t, n.nextEpochBuffer.messages, 1)
	n.step(&peers.Peer{Member: wire.Member{Replica: 4}, Kind: peers.Newcomer}, next)
	require.Len(t, n.nextEpochBuffer.messages, 1, "violation of durability: the message of a newcomer is kept")
}

// Rule M15.
func TestBufferForTheNextEpochIsLimited(t *testing.T) {
	var b nextEpochBuffer
	largest := &epaxos.Command{Requests: []epaxos.Request{{Payload: make([]byte, 4<<20+512<<10)}}}
	for range 10 {
		b.add(1, epaxos.Envelope{Message: epaxos.PreAccept{ID: epaxos.InstanceID{Epoch: 2}, Command: largest}})
	}
	require.Len(t, b.messages, 4)
}
