package replica

import (
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/peers"
	"github.com/epaxos/epaxos/internal/wire"
)

// A voter that is cut off from its quorum refuses requests, so that its clients can turn to another region. If it
// proposed their writes, these could take effect hours later, and overwrite newer values (rule L16 of
// docs/internals/protocol).
//
// Only replies to our own messages show that a peer can be reached. Heartbeats and gossip do not: they also arrive over
// a link that only works in one direction, and even a peer that cannot vote sends heartbeats.

// ErrIsolated is returned while no quorum has replied for Config.IsolationTimeout.
var ErrIsolated = wire.RefuseForNow(wire.CodeIsolated, "the replica is cut off from a quorum")

// isolation tracks whether a quorum replies. The time since the last reply of each voter is in Peer.SilenceTime.
type isolation struct {
	isolated          bool
	suspendsProposals bool // whether the core holds back all proposals
	tickedAt          time.Duration
	nextProbeAt       time.Duration
}

// Isolated reports whether this replica refuses all requests that need a quorum.
func (n *Node) Isolated() bool { return n.isolation.isolated }

// trackIsolation advances the silence of the other voters, and probes them if no quorum has replied for a while. The
// silence continues in the next epoch, because a replica that only receives messages may still begin new epochs.
func (n *Node) trackIsolation() {
	timeout, i := n.config.IsolationTimeout, &n.isolation
	if timeout == 0 {
		return
	}
	// A long pause of this replica hardly counts as silence, because replies may be waiting in the socket.
	elapsed := min(n.now-i.tickedAt, timeout/5)
	i.tickedAt = n.now
	for _, p := range n.peers.All {
		p.SilenceTime += elapsed
		if !n.isVoter() || !p.IsVoter || p.Replica == n.config.ID {
			p.SilenceTime = 0
		}
	}
	n.updateIsolation()
	if n.quorumRepliedWithin(timeout/5) || n.now < i.nextProbeAt || !n.mayVote() {
		return
	}
	i.nextProbeAt = n.now + timeout/10
	for _, id := range n.membership.Voters {
		n.send(id, epaxos.Probe{Epoch: n.members.Epoch, SentAt: n.now})
	}
}

// endSilenceIfReply ends the silence of a voter if its message is a reply.
func (n *Node) endSilenceIfReply(p *peers.Peer, m epaxos.Message) {
	switch m := m.(type) {
	case epaxos.AcceptReply, epaxos.ReadReply, epaxos.Grant:
	case epaxos.PreAcceptReply:
		if m.ID.Replica != n.config.ID { // the anchor and its deputies send their votes unasked (rule P7)
			return
		}
	case epaxos.Probe:
		if !m.IsReply {
			return
		}
	default:
		return
	}
	p.SilenceTime = 0
	if n.isolation.suspendsProposals {
		n.updateIsolation()
	}
}

// updateIsolation holds back new proposals long before the replica is isolated. This causes no errors if the quorum
// returns. If it does not, these requests can still be refused, whereas an instance may take effect at any later time.
func (n *Node) updateIsolation() {
	timeout, i := n.config.IsolationTimeout, &n.isolation
	i.suspendsProposals, i.isolated = !n.quorumRepliedWithin(2*timeout/5), !n.quorumRepliedWithin(timeout)
	n.updateSuspension()
}

// updateSuspension keeps new requests in the queue while no quorum replies. It also does while an own command keeps
// waiting for ever newer ones, because further commands could prolong that (rule X17).
func (n *Node) updateSuspension() {
	if n.isVoter() {
		n.epaxos.SuspendProposals(n.now, n.isolation.suspendsProposals || n.hasStarvingCommand)
	}
}

func (n *Node) quorumRepliedWithin(d time.Duration) bool {
	replied := 0
	for _, p := range n.peers.All {
		if p.IsVoter && p.SilenceTime < d {
			replied++
		}
	}
	return replied >= n.peers.QuorumSize
}

// abortQueuedIfRefusing aborts the polls and the requests in the queue of the core, if this replica is cut off or far
// behind. serveReads aborts the reads, and proposeWaiting the other requests.
func (n *Node) abortQueuedIfRefusing(answers []Answer) []Answer {
	if n.IsolatedOrCatchingUpErr() == nil || !n.isVoter() {
		return answers
	}
	for _, id := range n.epaxos.Cancellable() {
		if id&internalProposal == 0 && n.Cancel(id) {
			answers = append(answers, Answer{Proposal: id, Aborted: true, Cause: n.IsolatedOrCatchingUpErr()})
		}
	}
	return append(answers, n.AbortWatches()...)
}
