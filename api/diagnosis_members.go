package api

import (
	"cmp"
	"fmt"
	"slices"
)

// What Diagnose knows about each member, from its own status or from those of others.

// MemberState says what a member can do for writes.
type MemberState string

// A member reports these states itself. Of these, other replicas can only report StateDiskLow about it.
const (
	StateOK         MemberState = "ok"
	StateDiskLow    MemberState = "disk low"  // it votes, but has no room for new data
	StateDiskFull   MemberState = "disk full" // it does nothing until there is room
	StateHangs      MemberState = "hangs"
	StateBusy       MemberState = "busy" // it serves nothing until the end of a long save, which makes progress
	StateJoining    MemberState = "joining"
	StateRemoved    MemberState = "removed"
	StateCatchingUp MemberState = "catching up"
	StateProbation  MemberState = "waiting for a quorum" // after its start, until others have confirmed its log
	StateNoQuorum   MemberState = "no quorum"
)

// These are the states of a member whose own status is missing.
const (
	StateConnected   MemberState = "connected"   // nothing is known to be wrong
	StateNotVoting   MemberState = "not voting"  // it is connected, but takes no part
	StateUnreachable MemberState = "unreachable" // no replica that has responded is connected to it
)

// State returns the state that the replica reports of itself.
func (s *Status) State() MemberState {
	state := cmp.Or(MemberState(s.NotReady()), StateOK)
	if s.hasLowDisk() && (state == StateOK || state == StateNoQuorum) { // the latter is no fault of its own
		return StateDiskLow
	}
	return state
}

func (s *Status) hasLowDisk() bool {
	return s.DiskFree < s.DiskFreeMin || slices.Contains(s.LowDisks, s.Replica)
}

// clusterView contains the members of the newest epoch that any status shows.
type clusterView struct {
	members    []*memberView // the voters first
	voterCount int
	slowQuorum int
}

type memberView struct {
	Member
	isVoter   bool
	ownStatus *Status // nil if it has not responded
	state     MemberState
}

// newClusterView returns nil if no status has members.
func newClusterView(statuses []*Status) *clusterView {
	var newest *Status
	for _, s := range statuses {
		if s.Role != RoleJoining && (newest == nil || s.Members.Epoch > newest.Members.Epoch) {
			newest = s
		}
	}
	if newest == nil {
		return nil
	}
	c := &clusterView{voterCount: len(newest.Members.Voters), slowQuorum: newest.SlowQuorum}
	for i, member := range slices.Concat(newest.Members.Voters, newest.Members.Learners) {
		m := &memberView{Member: member, isVoter: i < c.voterCount}
		if at := slices.IndexFunc(statuses, func(s *Status) bool { return s.Replica == m.Replica }); at >= 0 {
			m.ownStatus = statuses[at]
			m.state = m.ownStatus.State()
		} else {
			m.state = stateAsSeenBy(statuses, m.Replica)
		}
		c.members = append(c.members, m)
	}
	return c
}

// stateAsSeenBy returns what other replicas know about a member. A report of its disk only counts while they hear from
// it, because the last one of a dead replica stays for ever.
func stateAsSeenBy(witnesses []*Status, id ReplicaID) MemberState {
	state := StateUnreachable
	for _, s := range witnesses {
		switch {
		case !s.IsConnectedTo(id):
		case slices.Contains(s.QuietVoters, id):
			state = StateNotVoting
		case slices.Contains(s.LowDisks, id):
			return StateDiskLow
		case s.Role == RoleVoter:
			return StateConnected
		case state == StateUnreachable: // a learner knows less
			state = StateConnected
		}
	}
	return state
}

func (m *memberView) name() string { return cmp.Or(m.Name, fmt.Sprint("replica ", m.Replica)) }

// canPropose reports whether the member leads the writes of its clients.
func (m *memberView) canPropose() bool {
	if m.ownStatus != nil {
		return m.isVoter && m.ownStatus.Role == RoleVoter && m.ownStatus.NotReady() == ""
	}
	return m.isVoter && (m.state == StateConnected || m.state == StateDiskLow)
}

// canVote reports whether the member votes for the writes of others.
func (m *memberView) canVote() bool {
	switch m.state {
	case StateOK, StateConnected, StateDiskLow, StateNoQuorum:
		return m.isVoter
	case StateCatchingUp:
		return m.isVoter && !m.ownStatus.IsCatchingUp() // unless it receives a state
	default:
		return false
	}
}

// acceptsData reports whether the member, if it proposes, also proposes writes that add data.
func (m *memberView) acceptsData() bool {
	return m.state != StateDiskLow && (m.ownStatus == nil || !m.ownStatus.DiskLow)
}

// disconnectedPeer returns what the member says about another one to which it is not connected, or nil.
func (m *memberView) disconnectedPeer(other *memberView) *PeerStatus {
	if m.ownStatus == nil || m.ownStatus.IsConnectedTo(other.Replica) {
		return nil
	}
	at := slices.IndexFunc(m.ownStatus.Peers, func(p PeerStatus) bool { return p.Replica == other.Replica })
	if at < 0 {
		return nil
	}
	return &m.ownStatus.Peers[at]
}

// areLinked reports whether two members are connected, as far as we know: neither reports the other as disconnected.
func areLinked(a, b *memberView) bool {
	return a.disconnectedPeer(b) == nil && b.disconnectedPeer(a) == nil
}

func (c *clusterView) namesOfVoters(matches func(*memberView) bool) (names []string) {
	for _, m := range c.members[:c.voterCount] {
		if matches(m) {
			names = append(names, m.name())
		}
	}
	return names
}
