package replica

import (
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/peers"
	"github.com/epaxos/epaxos/internal/replica/transfer"
)

// What connects the node to package transfer, which copies the state to a member that is new or far behind. The node
// passes it its messages and ticks, and shows it no more of itself than it needs. install.go makes a received state the
// replica's own.

type (
	// TransferConfig configures the speed of state transfers.
	TransferConfig = transfer.Config
	// TransferStatus describes the incoming and outgoing state transfers.
	TransferStatus = transfer.Status
)

// transferView implements transfer.Replica.
type transferView struct{ n *Node }

func (v transferView) Role() Role                                 { return v.n.role }
func (v transferView) ProbationOver() bool                        { return v.n.probationOver }
func (v transferView) Executed() epaxos.Dependencies              { return v.n.graph.Executed() }
func (v transferView) HighestExecuted() epaxos.Dependencies       { return v.n.graph.HighestExecuted() }
func (v transferView) Stable() epaxos.Dependencies                { return v.n.epaxos.Stable() }
func (v transferView) SavedSlots() epaxos.ExecutedSlots           { return v.n.SavedSlots() }
func (v transferView) NewestSavedRequestMillis() uint64           { return v.n.newestSavedRequestMillis }
func (v transferView) Send(to epaxos.ReplicaID, m epaxos.Message) { v.n.send(to, m) }

// SavedSlots returns which instances of the current epoch the newest saved state includes (rule M20). A learner only
// knows what the source of its state has said. The caller must not change the vectors.
func (n *Node) SavedSlots() epaxos.ExecutedSlots {
	if origin := n.stateReceiver.Origin(); origin != nil && !n.isVoter() {
		return origin.Executed
	}
	return n.savedSlots
}

// initTransfers creates the three parts of package transfer.
func (n *Node) initTransfers() {
	c := &n.config
	env := transfer.Env{Store: c.Store, Peers: &n.peers, Replica: transferView{n}}
	n.bases = transfer.NewBases(env, n.snapshots.VersionMeter(), uint64(c.RetainBytes))
	n.stateSender = transfer.NewSender(n.bases, c.Transfer)
	n.stateReceiver = transfer.NewReceiver(n.bases, c.Transfer, c.Incarnation, c.ReserveBytes)
}

// handleTransferMessage processes a message of a state transfer. It returns false for all other messages.
func (n *Node) handleTransferMessage(p *peers.Peer, m epaxos.Message) bool {
	switch m := m.(type) {
	case epaxos.StateRequest:
		n.peers.NoteEpoch(p, m.Epoch)
		if n.probationOver && n.role != Joining && p.IsMember() {
			n.stateSender.OnStateRequest(n.now, p, &m)
		}
	case epaxos.StateChunk:
		n.stateReceiver.OnStateChunk(n.now, p, m)
	default:
		return false
	}
	return true
}

// needsTicksForTransfer reports whether regular ticks are required for a transfer.
func (n *Node) needsTicksForTransfer() bool {
	mayNeedState := n.role == Joining || n.role == Learner || n.peers.NewestEpoch() > n.members.Epoch
	return mayNeedState || n.stateReceiver.IsReceiving() || n.stateSender.HasChunksDue()
}

// advanceTransfers saves the received chunks, and sends the next ones. Save calls it.
func (n *Node) advanceTransfers() error {
	if err := n.stateReceiver.SaveChunks(n.now); err != nil {
		return err
	}
	return n.stateSender.Serve(n.now)
}

// tickBases updates which earlier states the store keeps for other members, and has the next save release the rest.
func (n *Node) tickBases() {
	n.bases.TrackReclaim(n.now, n.isReclaimUrgent())
	n.bases.Update(n.now, n.diskLevel == spaceCritical)
	if n.bases.HasGarbageToRelease() {
		n.unsaved.mustReleaseOldStates = true
		n.unsaved.markDirty(n.now)
	}
}
