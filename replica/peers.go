package replica

import (
	"cmp"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// peer contains the state of a member, as far as it has been reported to this replica. There is also one for the
// replica itself.
type peer struct {
	wire.Member
	kind             peerKind
	isVoter          bool             // whether it is a voter in this epoch
	wasMember        bool             // whether it was a member of the previous epoch
	reportsUsRemoved bool             // whether it claims that this replica was removed
	hasDecisions     bool             // whether it can still send the decisions of the epoch before its own
	lacksState       bool             // whether it is in a later epoch, and could not send us a state of that one
	epoch            epaxos.Epoch     // the newest epoch that it has reported
	inEpochAt        time.Duration    // the last time at which we knew it to be in the same epoch as we were
	isBehind         bool             // whether it has failed to begin our epoch within epochSwitchTimeout
	endedSentAt      time.Duration    // when we last sent it Ended; 0 if never
	logPosition      wire.LogPosition // the newest end of its log that we know; we send it back to reveal a loss
	positionUnsaved  bool             // whether logPosition is newer than the one in our log
	helloAccepted    bool             // whether we have accepted its hello since this replica started

	base     savedState // a state of this replica that the peer includes; zero if we keep none
	outgoing outgoing

	suspected   bool
	silenceTime time.Duration   // time since its last reply, without our own pauses; 0 unless both of us vote
	checksum    epaxos.Checksum // the last checksum that it has reported

	diskLevel        diskLevel     // from its last gossip, in any epoch
	gossipReceivedAt time.Duration // when that has arrived
}

// peerKind is the reason why a replica is a peer.
type peerKind uint8

const (
	removedMember peerKind = iota // it was a voter of the previous epoch, and is no member of this one
	currentMember                 // it is a member of this epoch
	laterMember                   // we know that it is added in a later epoch; see beginEpoch
	newcomer                      // it is unknown in this epoch, and claims to belong to a later one
)

func (p *peer) isMember() bool  { return p.kind == currentMember }
func (p *peer) isRemoved() bool { return p.kind == removedMember }

// peerSet contains the replicas that this one communicates with, ordered by ID. These are the members including itself,
// newcomers, and for a while the members of the previous epoch.
type peerSet struct {
	all     []*peer
	version int // how often the slice all has changed

	self       epaxos.ReplicaID
	epoch      epaxos.Epoch       // the epoch of this replica
	voters     []epaxos.ReplicaID // the voters of this epoch
	quorumSize int                // size of a slow quorum in this epoch

	quorumSeenAt   time.Duration // when we could last reach a quorum of the epoch
	quorumMissedAt time.Duration // when we last could not
}

func (ps *peerSet) find(id epaxos.ReplicaID) *peer {
	for _, p := range ps.all {
		if p.Replica == id {
			return p
		}
	}
	return nil
}

// beginEpoch updates the peers for a new epoch. The voters of the previous epoch are kept for a while, because they
// may not have learned yet that it has ended. Newcomers that are ahead of us are kept as well. So are the members of
// the epoch that a joining replica was started with, if it installs an earlier one. Nobody needs a removed learner, and
// it stops when the voters reject it.
func (ps *peerSet) beginEpoch(members *wire.Members, m *epaxos.Membership) {
	before := ps.all
	ps.all, ps.epoch, ps.voters, ps.quorumSize = nil, m.Epoch, m.Voters, m.SlowQuorum()
	for _, member := range members.All() {
		p := &peer{}
		if i := slices.IndexFunc(before, func(p *peer) bool {
			return p.Replica == member.Replica && p.Incarnation == member.Incarnation
		}); i >= 0 {
			p = before[i]
			p.wasMember, p.lacksState = p.isMember(), false
			before = slices.Delete(before, i, i+1)
		}
		_, votes := m.Column(member.Replica)
		p.Member, p.isVoter, p.kind = member, votes, currentMember
		ps.all = append(ps.all, p)
	}
	for _, p := range before {
		wasVoter := p.isVoter
		p.wasMember, p.isVoter = false, false
		switch unassigned := p.Replica >= members.NextReplica; {
		case unassigned && (p.kind == currentMember || p.kind == laterMember):
			p.kind = laterMember
		case unassigned && p.kind == newcomer && p.epoch > ps.epoch:
		case p.kind == currentMember && (wasVoter || p.Replica == ps.self):
			p.kind, p.wasMember, p.epoch = removedMember, true, min(p.epoch, ps.epoch) // as in noteEpoch
		default:
			continue
		}
		ps.all = append(ps.all, p)
	}
	ps.sort()
}

func (ps *peerSet) add(p *peer) {
	ps.all = append(ps.all, p)
	ps.sort()
}

func (ps *peerSet) sort() {
	slices.SortFunc(ps.all, func(a, b *peer) int { return cmp.Compare(a.Replica, b.Replica) })
	ps.version++
}

// dropRemoved drops the replicas that the last membership change removed.
func (ps *peerSet) dropRemoved() { ps.dropFunc((*peer).isRemoved) }

func (ps *peerSet) dropFunc(drop func(*peer) bool) {
	if slices.ContainsFunc(ps.all, drop) {
		ps.all = slices.DeleteFunc(ps.all, drop)
		ps.version++
	}
}

// noteEpoch records that a peer has reached an epoch. A removed replica takes no part in later epochs, so its claim is
// capped at our epoch.
func (ps *peerSet) noteEpoch(p *peer, e epaxos.Epoch) {
	if p.isRemoved() {
		e = min(e, ps.epoch)
	}
	p.epoch = max(p.epoch, e)
}

// newestEpoch returns the newest epoch that this replica or one of its peers has reported.
func (ps *peerSet) newestEpoch() epaxos.Epoch {
	e := ps.epoch
	for _, p := range ps.all {
		e = max(e, p.epoch)
	}
	return e
}

// quorumHasBegun reports whether a slow quorum is known to have begun the epoch of this replica.
func (ps *peerSet) quorumHasBegun() bool {
	begun := 0
	for _, p := range ps.all {
		if p.isVoter && (p.Replica == ps.self || p.epoch >= ps.epoch) {
			begun++
		}
	}
	return begun >= ps.quorumSize
}

// epochSuperseded reports whether so many peers have reported a later epoch that the rest is unable to commit commands
// in this one. Until then we continue to work, so that a single faulty peer cannot stop this replica (rule M8).
func (ps *peerSet) epochSuperseded() bool {
	if ps.newestEpoch() == ps.epoch {
		return false
	}
	left := 0
	for _, p := range ps.all {
		if p.isVoter && (p.Replica == ps.self || p.epoch <= ps.epoch && !p.suspected) {
			left++
		}
	}
	return left < ps.quorumSize
}

// notePosition keeps the newest log position of a peer's current incarnation. Newcomers are ignored until we have
// reached an epoch in which they are members.
func (ps *peerSet) notePosition(id epaxos.ReplicaID, incarnation uint64, position wire.LogPosition) {
	p := ps.find(id)
	if p != nil && p.kind != newcomer && p.Incarnation == incarnation && position.Group > p.logPosition.Group {
		p.logPosition, p.positionUnsaved = position, true
	}
}

// takePositions returns the positions to be saved with the next group.
func (ps *peerSet) takePositions() []wire.PeerLogPosition {
	var positions []wire.PeerLogPosition
	for _, p := range ps.all {
		if p.positionUnsaved {
			p.positionUnsaved = false
			positions = append(positions,
				wire.PeerLogPosition{Replica: p.Replica, Incarnation: p.Incarnation, LogPosition: p.logPosition})
		}
	}
	return positions
}

// ownRank returns the number of live voters before this one. Voters use it to take turns at work that only one of them
// has to do. A voter that is behind does not count as live, because it cannot propose this work, and may stay behind
// for any time (rule M16).
func (ps *peerSet) ownRank() (rank int) {
	for _, id := range ps.voters {
		if id == ps.self {
			break
		}
		if p := ps.find(id); p != nil && !p.suspected && !p.isBehind {
			rank++
		}
	}
	return rank
}

// trackQuorum records the time if a quorum of the epoch can be reached. For a joining replica, any member is
// sufficient. A peer that can neither vote with us nor send us a state does not count (rule M13).
func (ps *peerSet) trackQuorum(now time.Duration, joining bool) {
	up := 0
	for _, p := range ps.all {
		helps := p.isMember() && p.helloAccepted && !p.suspected && !p.lacksState
		if p.Replica == ps.self && p.isVoter || helps && (p.isVoter || joining) {
			up++
		}
		if p.epoch >= ps.epoch || p.inEpochAt == 0 || p.Replica == ps.self {
			p.inEpochAt = now
		}
		p.isBehind = now-p.inEpochAt > epochSwitchTimeout
	}
	if up >= ps.quorumSize || up > 0 && joining {
		ps.quorumSeenAt = now
	} else {
		ps.quorumMissedAt = now
	}
}
