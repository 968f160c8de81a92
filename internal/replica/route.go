package replica

import (
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/peers"
)

// Passes each message of a peer to the part that handles it. Most are for the core. But replicas do not begin an epoch
// at the same moment, so a message may belong to the next one, and must wait, or to the previous one, for which we only
// report decisions. Clocks, checksums and state transfers have messages of their own.

// route passes a message on by its type and epoch: to the state transfer, the buffer for the next epoch, the previous
// epoch, or the core.
func (n *Node) route(p *peers.Peer, m epaxos.Message) {
	e := epaxos.EpochOf(m)
	switch m := m.(type) {
	case epaxos.Checksum:
		p.Checksum = m
		return
	case epaxos.Ended:
		n.peers.NoteEpoch(p, m.Epoch)
		p.ServesPreviousDecisions = m.ServesFetch
		if p.IsRemoved() && !n.onProbation() {
			n.previousEpoch.AnswerRemoved(n.now, p)
		}
		return
	case epaxos.StateRequest, epaxos.StateChunk:
		if n.Saving() { // a transfer needs the store for itself
			envelope := epaxos.Envelope{From: p.Replica, Message: m}
			n.runningSave.postponedMessages = append(n.runningSave.postponedMessages, envelope)
			return
		}
	default:
	}
	if n.handleTransferMessage(p, m) || n.handleClockMessage(p, m) {
		return
	}
	switch {
	case n.onProbation():
	case e > n.members.Epoch && p.Kind == peers.Newcomer:
		// Dropped: we ignore the log positions of newcomers, and must not vote for a message without one (rule S8).
	case e > n.members.Epoch:
		// We do not respond: the peer reports its epoch when it receives our next message.
		n.nextEpochBuffer.Add(n.members.Epoch, epaxos.Envelope{From: p.Replica, To: n.config.ID, Message: m})
	case n.isEpochEnding():
	case e > 0 && e < n.members.Epoch:
		n.previousEpoch.Answer(n.now, p, m)
	case !n.isVoter():
	default: // we vote even if the epoch has ended elsewhere (rule M8)
		if e == n.members.Epoch {
			n.peers.NoteEpoch(p, e)
			n.endSilenceIfReply(p, m)
			if p.FailedToSendState && p.Epoch == e && isOfRunningEpoch(m) { // so it is not in a later epoch after all
				p.FailedToSendState = false
			}
		}
		n.core.Step(n.now, epaxos.Envelope{From: p.Replica, To: n.config.ID, Message: m})
	}
}

// isOfRunningEpoch reports whether m is one of the usual messages that no replica sends in an epoch that it has left.
func isOfRunningEpoch(m epaxos.Message) bool {
	switch m.(type) {
	case epaxos.PreAccept, epaxos.PreAcceptReply, epaxos.AcceptReply, epaxos.ReadReply:
		return true
	default:
		return false
	}
}

// deliverBuffered processes the messages that were received before this replica began the epoch.
func (n *Node) deliverBuffered() {
	for _, e := range n.nextEpochBuffer.Take(n.members.Epoch) {
		if p := n.peers.Find(e.From); p != nil && p.IsMember() {
			n.route(p, e.Message)
		}
	}
}
