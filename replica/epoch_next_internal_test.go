package replica

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// Rule S8: we keep no log position of a newcomer, so we must not vote for its messages once it is a member.
func TestMessagesOfNewcomersAreNotBuffered(t *testing.T) {
	n := &Node{probationOver: true}
	n.members.Epoch = 1
	next := epaxos.ReadQuery{Epoch: 2}
	n.step(&peer{Member: wire.Member{Replica: 2}, kind: currentMember}, next)
	require.Len(t, n.nextEpochBuffer.messages, 1)
	n.step(&peer{Member: wire.Member{Replica: 4}, kind: newcomer}, next)
	require.Len(t, n.nextEpochBuffer.messages, 1, "violation of durability: the message of a newcomer is kept")
}

// Rule M15: a dropped message makes its client wait until the sender repeats it.
func TestUsersShareTheBufferForTheNextEpoch(t *testing.T) {
	var b nextEpochBuffer
	keeps := func(m epaxos.Message) bool {
		before := len(b.messages)
		b.add(1, epaxos.Envelope{Message: m})
		return len(b.messages) > before
	}
	write := func(user string, bytes int) epaxos.Message {
		c := &epaxos.Command{Requests: []epaxos.Request{{User: user, Payload: make([]byte, bytes)}}}
		return epaxos.PreAccept{ID: epaxos.InstanceID{Epoch: 2}, Command: c}
	}
	read := func(bytes int) epaxos.Message {
		return epaxos.ReadQuery{Epoch: 2, Footprint: epaxos.Footprint{{Key: strings.Repeat("k", bytes)}}}
	}
	require.True(t, keeps(write("greedy", 4<<20+512<<10)), "later commands of its column would wait for the largest one")
	for _, m := range []epaxos.Message{read(512 << 10), read(4096), write("greedy", 1)} {
		for keeps(m) {
			require.Less(t, len(b.messages), 4096)
		}
	}
	require.True(t, keeps(write("modest", 1000)))
	require.True(t, keeps(read(100)))
}
