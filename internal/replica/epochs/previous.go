package epochs

import (
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/peers"
)

// When this replica has begun an epoch, some peers may still be in the one before, and wait for decisions that only we
// have. So we keep the old core for a while. It no longer votes, but tells them its decisions. That is much cheaper
// than sending them a state.

// Previous is what a replica keeps of the epoch before its own. It tells lagging peers that this epoch has ended, and
// sends them its decisions.
type Previous struct {
	peers *peers.Set
	send  func(to epaxos.ReplicaID, m epaxos.Message)

	core      *epaxos.Replica // nil if no peer needs the decisions
	gossip    epaxos.Gossip   // the last progress of core
	diskLevel uint8
}

// NewPrevious returns a Previous that has no decisions.
func NewPrevious(ps *peers.Set, send func(to epaxos.ReplicaID, m epaxos.Message)) Previous {
	return Previous{peers: ps, send: send}
}

// Keep takes over the core of an epoch that has ended, and the gossip that describes its progress.
func (e *Previous) Keep(core *epaxos.Replica, gossip epaxos.Gossip) { e.core, e.gossip = core, gossip }

// Drop releases the decisions.
func (e *Previous) Drop() { e.Keep(nil, epaxos.Gossip{}) }

// RetainedBytes estimates the memory of the decisions.
func (e *Previous) RetainedBytes() int {
	if e.core == nil {
		return 0
	}
	return e.core.RetainedBytes()
}

// SetDiskLevel sets Gossip.DiskLevel, which counts in any epoch.
func (e *Previous) SetDiskLevel(level uint8) { e.diskLevel = level }

// Announce informs all peers that this replica has begun its epoch.
func (e *Previous) Announce(now time.Duration) {
	for _, p := range e.peers.All {
		e.sendEnded(now, p, e.core != nil)
	}
}

// sendEnded informs a peer that all epochs before this one have ended. If decided is set, the progress of the
// previous epoch is sent as well, so that the peer can fetch its decisions.
func (e *Previous) sendEnded(now time.Duration, p *peers.Peer, decided bool) {
	p.EndedSentAt = now
	e.send(p.Replica, epaxos.Ended{Epoch: e.peers.Epoch, ServesFetch: decided})
	if decided {
		e.gossip.DiskLevel = e.diskLevel
		e.send(p.Replica, e.gossip)
	}
}

// Answer responds to a message of an earlier epoch by sending decisions or Ended. We must not vote in that epoch,
// report that an instance is unknown, or stay silent (rule M7).
func (e *Previous) Answer(now time.Duration, p *peers.Peer, m epaxos.Message) {
	if p.Epoch >= e.peers.Epoch {
		return // an old message; if we responded, two replicas could respond to each other forever
	}
	decided := e.core != nil && epaxos.EpochOf(m)+1 == e.peers.Epoch
	if query := asFetchOrProbe(m); decided && query != nil {
		e.core.Step(now, epaxos.Envelope{From: p.Replica, To: e.peers.Self, Message: query})
		for _, reply := range e.core.Ready().Messages {
			e.send(reply.To, reply.Message)
		}
	}
	if p.EndedSentAt == 0 || now-p.EndedSentAt >= endedMessageInterval {
		e.sendEnded(now, p, decided)
	}
}

// asFetchOrProbe converts a message of an ended epoch into a Fetch, because the only response that is still allowed is
// the decision (rule C2). It returns nil if the message needs no such response. A probe is returned as it is, because
// the peer needs the reply to fetch more (rule L14).
func asFetchOrProbe(m epaxos.Message) epaxos.Message {
	switch m := m.(type) {
	case epaxos.Fetch, epaxos.Probe:
		return m
	case epaxos.TryRecover:
		return epaxos.Fetch{IDs: m.IDs, OmitCommands: true}
	case epaxos.PreAccept, epaxos.Accept, epaxos.Validate:
		return epaxos.Fetch{IDs: []epaxos.InstanceID{epaxos.InstanceOf(m)}, OmitCommands: true}
	case epaxos.Recover:
		return epaxos.Fetch{IDs: []epaxos.InstanceID{m.ID}}
	default:
		return nil
	}
}

// AnswerRemoved responds to the Ended message of a removed peer, which waits for ours (rule M12).
func (e *Previous) AnswerRemoved(now time.Duration, p *peers.Peer) {
	if now-p.EndedSentAt >= endedMessageInterval {
		e.sendEnded(now, p, false)
	}
}

// QueryVoters lets a removed replica find out whether the current voters have begun their epoch. An earlier report may
// have been lost, and there are no other messages from this replica that they would respond to.
func (e *Previous) QueryVoters(now time.Duration) {
	for _, p := range e.peers.All {
		if p.IsVoter && p.Epoch < e.peers.Epoch && now-p.EndedSentAt >= voterQueryInterval {
			e.sendEnded(now, p, e.core != nil)
		}
	}
}

// ReleaseIfUnneeded drops the decisions when all members of their epoch have left it, or when the commands of the
// current epoch need the memory (rule M16). Once that epoch has lasted for previousEpochRetention, it drops them in any
// case, and the removed members too.
func (e *Previous) ReleaseIfUnneeded(epochAge time.Duration, needsMemory bool) {
	behind := slices.ContainsFunc(e.peers.All, func(p *peers.Peer) bool {
		return p.WasMemberOfPreviousEpoch && p.Replica != e.peers.Self && p.Epoch < e.peers.Epoch
	})
	late := epochAge >= previousEpochRetention
	isWorthKeeping := behind && !late && !needsMemory
	if e.core != nil && !isWorthKeeping {
		e.Drop()
	}
	if late {
		e.peers.DropRemoved()
	}
}
