package replica_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// Groups cannot be deleted while many instances have been executed above a gap. Records must not be rewritten either.
// Otherwise, this would be repeated in every tick until the gap is filled.
func TestNoRewriteWithoutDeletion(t *testing.T) {
	store := newRecordingStore(t, nil)
	n := newNodeOfThree(t, 1, store)
	require.NoError(t, n.HandleHello(0, newNodeOfThree(t, 2, newRecordingStore(t, nil)).Hello(1)))
	now := time.Second
	turn := func(messages ...epaxos.Message) {
		now += time.Millisecond
		n.Deliver(now, 2, wire.FrameHeader{Group: 1}, messages)
		_, err := n.Save(now)
		require.NoError(t, err)
		_, err = n.Execute(now)
		require.NoError(t, err)
		require.NoError(t, n.Flush())
	}
	commits := func(from, to epaxos.Slot) {
		var messages []epaxos.Message
		for slot := from; slot <= to; slot++ {
			messages = append(messages, epaxos.Commit{
				ID: epaxos.InstanceID{Epoch: 1, Replica: 2, Slot: slot}, Value: epaxos.Value{Kind: epaxos.NoOp},
				Ballot: epaxos.Ballot{Number: 1, Replica: 2}, Deps: make(epaxos.Dependencies, 3),
			})
			if len(messages) == 20 {
				turn(messages...)
				messages = nil
			}
		}
	}
	commits(20_001, 25_000) // new commands, above a gap
	commits(1, 15_000)      // the gap
	for _, from := range []epaxos.ReplicaID{2, 3} {
		executed := epaxos.Dependencies{0, 15_000, 0}
		n.Deliver(now, from, wire.FrameHeader{Group: 1}, []epaxos.Message{epaxos.Gossip{
			Epoch: 1, Executed: executed, Stable: executed, HighestSlots: epaxos.Dependencies{0, 25_000, 0},
		}})
	}
	before := store.LastGroup()
	for range 50 {
		now += 10 * time.Millisecond
		n.Tick(now)
		turn()
	}
	if groups := store.LastGroup() - before; groups > 1 {
		t.Fatalf("%d groups were saved at rest", groups)
	}
}
