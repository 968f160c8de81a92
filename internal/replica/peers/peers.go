// Package peers holds what a replica knows about the other replicas: their epochs, the ends of their logs, and whether
// they respond. It sends nothing. This package is not a stable API.
package peers

import (
	"cmp"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// Each Peer has what one replica has last told us. The Set answers the questions that need all of them, such as "can we
// reach a quorum?", "has our epoch ended elsewhere?" and "is it our turn to propose the work that one voter must do?".

// Peer contains the state of a member, as far as it has been reported to this replica. There is also one for the
// replica itself.
type Peer struct {
	wire.Member
	Kind                     Kind
	IsVoter                  bool             // whether it is a voter in this epoch
	WasMemberOfPreviousEpoch bool             // whether it was a member of the previous epoch
	ReportsUsRemoved         bool             // whether it says that this replica was removed
	ServesPreviousDecisions  bool             // whether it can still send the decisions of the epoch before its own
	FailedToSendState        bool             // whether it is in a later epoch, and could not send us a state of that one
	Epoch                    epaxos.Epoch     // the newest epoch that it has reported
	LastInOurEpochAt         time.Duration    // the last time at which we knew it to be in the same epoch as we were
	IsLateForOurEpoch        bool             // whether it has failed to begin our epoch within epochSwitchTimeout
	EndedSentAt              time.Duration    // when we last sent it Ended; 0 if never
	LogPosition              wire.LogPosition // the newest end of its log that we know; we send it back to reveal a loss
	PositionUnsaved          bool             // whether LogPosition is newer than the one in our log
	HelloAccepted            bool             // whether we have accepted its hello since this replica started
	Program                  wire.Program     // what it has offered in that hello

	Suspected   bool
	SilenceTime time.Duration   // time since its last reply, without our own pauses; 0 unless both of us vote
	Checksum    epaxos.Checksum // the last checksum that it has reported

	DiskLevel        uint8         // from its last gossip, in any epoch
	GossipReceivedAt time.Duration // when that has arrived
}

// Kind is the reason why a replica is a peer.
type Kind uint8

const (
	RemovedMember Kind = iota // it was a voter of the previous epoch, and is no member of this one
	CurrentMember             // it is a member of this epoch
	LaterMember               // we know that it is added in a later epoch; see BeginEpoch
	Newcomer                  // it is unknown in this epoch, and says that it belongs to a later one
)

// IsMember reports whether the peer is a member of this epoch.
func (p *Peer) IsMember() bool { return p.Kind == CurrentMember }

// IsRemoved reports whether the last membership change has removed the peer.
func (p *Peer) IsRemoved() bool { return p.Kind == RemovedMember }

// epochSwitchTimeout is how long we expect a peer to need for the end of the previous epoch.
const epochSwitchTimeout = time.Second

// Set contains the replicas that this one communicates with, ordered by ID. These are the members including itself,
// newcomers, and for a while the members of the previous epoch.
type Set struct {
	All     []*Peer
	Version int // how often the slice All has changed

	Self       epaxos.ReplicaID
	Epoch      epaxos.Epoch       // the epoch of this replica
	Voters     []epaxos.ReplicaID // the voters of this epoch
	QuorumSize int                // size of a slow quorum in this epoch

	QuorumSeenAt   time.Duration // when we could last reach a quorum of the epoch
	QuorumMissedAt time.Duration // when we last could not
}

// Find returns the peer with an ID, or nil.
func (ps *Set) Find(id epaxos.ReplicaID) *Peer {
	for _, p := range ps.All {
		if p.Replica == id {
			return p
		}
	}
	return nil
}

// BeginEpoch updates the peers for a new epoch. The voters of the previous epoch are kept for a while, because they
// may not have learned yet that it has ended. Newcomers that are ahead of us are kept as well. So are the members of
// the epoch that a joining replica was started with, if it installs an earlier one. Nobody needs a removed learner, and
// it stops when the voters reject it.
func (ps *Set) BeginEpoch(members *wire.Members, m *epaxos.Membership) {
	before := ps.All
	ps.All = nil
	ps.Epoch = m.Epoch
	ps.Voters = m.Voters
	ps.QuorumSize = m.SlowQuorum()
	for _, member := range members.All() {
		p := &Peer{}
		if i := slices.IndexFunc(before, func(p *Peer) bool {
			return p.Replica == member.Replica && p.Incarnation == member.Incarnation
		}); i >= 0 {
			p = before[i]
			p.WasMemberOfPreviousEpoch, p.FailedToSendState = p.IsMember(), false
			before = slices.Delete(before, i, i+1)
		}
		_, votes := m.Column(member.Replica)
		p.Member = member
		p.IsVoter = votes
		p.Kind = CurrentMember
		ps.All = append(ps.All, p)
	}
	for _, p := range before {
		wasVoter := p.IsVoter
		p.WasMemberOfPreviousEpoch, p.IsVoter = false, false
		switch unassigned := p.Replica >= members.NextReplica; {
		case unassigned && (p.Kind == CurrentMember || p.Kind == LaterMember):
			p.Kind = LaterMember
		case unassigned && p.Kind == Newcomer && p.Epoch > ps.Epoch:
		case p.Kind == CurrentMember && (wasVoter || p.Replica == ps.Self):
			p.Kind = RemovedMember
			p.WasMemberOfPreviousEpoch = true
			p.Epoch = min(p.Epoch, ps.Epoch) // a removed replica takes no part in later epochs
		default:
			continue
		}
		ps.All = append(ps.All, p)
	}
	ps.sort()
}

// Add adds a peer whose ID is not in the set.
func (ps *Set) Add(p *Peer) {
	ps.All = append(ps.All, p)
	ps.sort()
}

func (ps *Set) sort() {
	slices.SortFunc(ps.All, func(a, b *Peer) int { return cmp.Compare(a.Replica, b.Replica) })
	ps.Version++
}

// DropRemoved drops the replicas that the last membership change removed.
func (ps *Set) DropRemoved() { ps.dropFunc((*Peer).IsRemoved) }

// DropNewcomers drops the replicas that belong to a later epoch only by their own word.
func (ps *Set) DropNewcomers() { ps.dropFunc(func(p *Peer) bool { return p.Kind == Newcomer }) }

func (ps *Set) dropFunc(drop func(*Peer) bool) {
	if slices.ContainsFunc(ps.All, drop) {
		ps.All = slices.DeleteFunc(ps.All, drop)
		ps.Version++
	}
}

// NoteEpoch records that a peer has reached an epoch. A removed replica takes no part in later epochs, so its report is
// capped at our epoch.
func (ps *Set) NoteEpoch(p *Peer, e epaxos.Epoch) {
	if p.IsRemoved() {
		e = min(e, ps.Epoch)
	}
	p.Epoch = max(p.Epoch, e)
}

// NewestEpoch returns the newest epoch that this replica or one of its peers has reported.
func (ps *Set) NewestEpoch() epaxos.Epoch {
	e := ps.Epoch
	for _, p := range ps.All {
		e = max(e, p.Epoch)
	}
	return e
}

// QuorumHasBegunEpoch reports whether a slow quorum is known to have begun the epoch of this replica.
func (ps *Set) QuorumHasBegunEpoch() bool {
	begun := 0
	for _, p := range ps.All {
		if p.IsVoter && (p.Replica == ps.Self || p.Epoch >= ps.Epoch) {
			begun++
		}
	}
	return begun >= ps.QuorumSize
}

// AllVotersHaveBegunEpoch is like QuorumHasBegunEpoch, for all voters.
func (ps *Set) AllVotersHaveBegunEpoch() bool {
	return !slices.ContainsFunc(ps.All, func(p *Peer) bool {
		return p.IsVoter && p.Replica != ps.Self && p.Epoch < ps.Epoch
	})
}

// EpochSuperseded reports whether so many peers have reported a later epoch that the rest is unable to commit commands
// in this one. Until then we continue to work, so that a single faulty peer cannot stop this replica (rule M8).
func (ps *Set) EpochSuperseded() bool {
	if ps.NewestEpoch() == ps.Epoch {
		return false
	}
	left := 0
	for _, p := range ps.All {
		canStillVote := p.Epoch <= ps.Epoch && !p.Suspected
		if p.IsVoter && (p.Replica == ps.Self || canStillVote) {
			left++
		}
	}
	return left < ps.QuorumSize
}

// NotePosition keeps the newest log position of a peer's current incarnation. Newcomers are ignored until we have
// reached an epoch in which they are members.
func (ps *Set) NotePosition(id epaxos.ReplicaID, incarnation uint64, position wire.LogPosition) {
	p := ps.Find(id)
	isKnown := p != nil && p.Kind != Newcomer && p.Incarnation == incarnation
	if isKnown && position.Group > p.LogPosition.Group {
		p.LogPosition, p.PositionUnsaved = position, true
	}
}

// TakePositions returns the positions to be saved with the next group.
func (ps *Set) TakePositions() []wire.PeerLogPosition {
	var positions []wire.PeerLogPosition
	for _, p := range ps.All {
		if p.PositionUnsaved {
			p.PositionUnsaved = false
			positions = append(positions,
				wire.PeerLogPosition{Replica: p.Replica, Incarnation: p.Incarnation, LogPosition: p.LogPosition})
		}
	}
	return positions
}

// LiveVotersBeforeSelf returns the number of live voters before this one. Voters use it to take turns at work that only
// one of them has to do. A voter that is behind does not count as live, because it cannot propose this work, and may
// stay behind for any time (rule M16).
func (ps *Set) LiveVotersBeforeSelf() (rank int) {
	for _, id := range ps.Voters {
		if id == ps.Self {
			break
		}
		if p := ps.Find(id); p != nil && !p.Suspected && !p.IsLateForOurEpoch {
			rank++
		}
	}
	return rank
}

// TrackQuorum records the time if a quorum of the epoch can be reached. For a joining replica, any member is
// sufficient. A peer that can neither vote with us nor send us a state does not count (rule M13).
func (ps *Set) TrackQuorum(now time.Duration, joining bool) {
	up := 0
	for _, p := range ps.All {
		isReachable := p.HelloAccepted && !p.Suspected
		helps := p.IsMember() && isReachable && !p.FailedToSendState
		isOwnVote := p.Replica == ps.Self && p.IsVoter
		countsForQuorum := p.IsVoter || joining
		if isOwnVote || helps && countsForQuorum {
			up++
		}
		if p.Epoch >= ps.Epoch || p.LastInOurEpochAt == 0 || p.Replica == ps.Self {
			p.LastInOurEpochAt = now
		}
		p.IsLateForOurEpoch = now-p.LastInOurEpochAt > epochSwitchTimeout
	}
	if up >= ps.QuorumSize || up > 0 && joining {
		ps.QuorumSeenAt = now
	} else {
		ps.QuorumMissedAt = now
	}
}

// DropMessagesToLatePeers removes the commands and decisions for peers that are not about to begin this epoch, which
// has lasted for epochAge. These peers would drop them anyway, and need the bandwidth for a state transfer.
func (ps *Set) DropMessagesToLatePeers(messages []epaxos.Envelope, epochAge time.Duration) []epaxos.Envelope {
	behind := func(p *Peer) bool {
		isInEarlierEpoch := p.IsVoter && p.Replica != ps.Self && p.Epoch < ps.Epoch
		mayFollowSoon := p.Epoch+1 >= ps.Epoch && epochAge <= epochSwitchTimeout
		return isInEarlierEpoch && !mayFollowSoon
	}
	if ps.Epoch == 1 || !slices.ContainsFunc(ps.All, behind) {
		return messages
	}
	return slices.DeleteFunc(slices.Clone(messages), func(e epaxos.Envelope) bool {
		if p := ps.Find(e.To); p == nil || !behind(p) {
			return false
		}
		_, isCommit := e.Message.(epaxos.Commit)
		return epaxos.EpochOf(e.Message) == ps.Epoch && (isCommit || epaxos.CommandOf(e.Message) != nil)
	})
}
