package replica

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/peers"
)

// Rule S8: we keep no log position of a newcomer, so we must not vote for its messages once it is a member.
func TestMessagesOfNewcomersAreNotBuffered(t *testing.T) {
	n := &Node{probationOver: true}
	n.members.Epoch = 1
	next := epaxos.ReadQuery{Epoch: 2}
	n.route(&peers.Peer{Replica: 2, Kind: peers.CurrentMember}, next)
	require.Len(t, n.nextEpochBuffer.Take(2), 1)
	n.route(&peers.Peer{Replica: 4, Kind: peers.Newcomer}, next)
	require.Empty(t, n.nextEpochBuffer.Take(2), "violation of durability: the message of a newcomer is kept")
}
