package replica

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/peers"
	"github.com/epaxos/epaxos/internal/wire"
)

// A replica whose disk was replaced with an old copy has forgotten votes, and cannot notice that by itself. So its
// peers remember how far its log has reached, and tell it in their hello, the first message on a connection. After each
// start, the replica is on probation: it does not vote until enough hellos have shown that nothing is missing (rule S8
// of docs/internals/protocol).
//
// This file also checks the rest of a hello, such as whether the peer belongs to this cluster.

// LogPosition returns the end of this replica's log. All peers remember it. States that were installed one after
// another on probation count as one group. Otherwise, a log that has lost a vote could grow back to the position that
// peers remember, and nobody would notice (rule M10).
func (n *Node) LogPosition() wire.LogPosition {
	last := n.config.Store.LastGroup()
	if last == n.probationGroups.last {
		last = n.probationGroups.first
	}
	if n.logPosition.Group != last {
		n.logPosition = wire.LogPosition{Group: last, Signature: n.signPosition(last)}
	}
	return n.logPosition
}

// groupRange is a range of consecutive groups of the log, including both ends. The zero value is empty.
type groupRange struct{ first, last uint64 }

// add extends the range by a group, or begins a new range if there is a gap.
func (r *groupRange) add(group uint64) {
	if r.first == 0 || group != r.last+1 {
		r.first = group
	}
	r.last = group
}

// signPosition signs a position of our log. Since this requires the key of this replica, a peer with a wrong position
// cannot make us stop.
func (n *Node) signPosition(group uint64) uint64 {
	if n.positionMAC == nil {
		n.positionMAC = hmac.New(sha256.New, n.config.SigningKey[:])
	}
	buffer := binary.BigEndian.AppendUint64(make([]byte, 0, sha256.Size), n.config.Incarnation)
	n.positionMAC.Reset()
	n.positionMAC.Write(binary.BigEndian.AppendUint64(buffer, group))
	return binary.BigEndian.Uint64(n.positionMAC.Sum(buffer[:0]))
}

// Hello returns the first message to be sent on a connection to a member.
func (n *Node) Hello(to epaxos.ReplicaID) wire.Hello {
	hello := wire.Hello{
		Cluster: n.config.Cluster, LineageID: n.members.LineageID, Replica: n.config.ID, Incarnation: n.config.Incarnation,
		FormatMin: wire.FormatFirst, FormatMax: n.config.FormatMax, LogPosition: n.LogPosition(),
		Program: n.ownProgram.offered,
	}
	if n.role != Joining {
		members := n.members // another goroutine encodes the hello
		hello.Members = &members
	}
	if p := n.peers.Find(to); p != nil {
		hello.ReceiverIncarnation, hello.ReceiverLogPosition = p.Incarnation, p.LogPosition
	}
	return hello
}

// HandleHello processes the hello of a peer. If it returns an error, the connection must be closed. If the hello
// contains a position that this replica signed and that is beyond the end of its log, records have been lost. The
// replica must stop, and Save returns ErrDataLost. Positions without a valid signature are ignored.
func (n *Node) HandleHello(now time.Duration, h wire.Hello) error {
	n.advanceClock(now)
	n.addNewcomer(&h)
	if err := n.validateHello(&h); err != nil {
		return err
	}
	last := n.LogPosition().Group
	if h.ReceiverLogPosition.Group > last &&
		h.ReceiverLogPosition.Signature == n.signPosition(h.ReceiverLogPosition.Group) {
		n.fatalErr = fmt.Errorf("replica %d knows group %d of this replica, but the log ends at group %d: %w",
			h.Replica, h.ReceiverLogPosition.Group, last, ErrDataLost)
	}
	if n.fatalErr != nil {
		return n.fatalErr
	}
	n.peers.NotePosition(h.Replica, h.Incarnation, h.LogPosition)
	p := n.peers.Find(h.Replica)
	p.HelloAccepted = true
	p.ReportsUsRemoved = false
	p.Program = h.Program
	n.peers.NoteEpoch(p, h.Epoch())
	if h.Epoch() > n.newestMembers.Epoch {
		n.newestMembers = *h.Members
	}
	n.maybeEndProbation()
	if n.mayVote() {
		n.epaxos.NoteConnected(h.Replica)
	}
	return nil
}

// addNewcomer adds a peer that became a member in a later epoch. This is required if all known members were replaced
// while this replica was down (rule M13). As long as there is a quorum of known members, newcomers are not accepted. So
// while the cluster works, an attacker cannot pose as a newcomer with a stolen certificate.
func (n *Node) addNewcomer(h *wire.Hello) {
	m := h.Members
	isInLaterEpoch := m != nil && m.Epoch > n.stateEpoch()
	hasUnusedID := h.Replica >= n.members.NextReplica && n.peers.Find(h.Replica) == nil
	isOfOurLineage := h.Cluster == n.config.Cluster && h.LineageID == n.members.LineageID
	if !isInLaterEpoch || !hasUnusedID || !isOfOurLineage {
		return
	}
	hasQuorum := n.now-n.peers.QuorumSeenAt < newcomerTimeout
	if m.Validate() != nil || hasQuorum {
		return
	}
	if len(n.peers.All) >= peersMax {
		return
	}
	self, _, _ := m.Find(n.config.ID)
	sender, _, belongs := m.Find(h.Replica)
	if self.Incarnation != n.config.Incarnation || !belongs {
		return
	}
	n.peers.Add(&peers.Peer{Member: sender, Kind: peers.Newcomer})
}

// dropNewcomers drops the newcomers once a quorum of known members has been back for newcomerTimeout, because nothing
// has confirmed what they say. A joining replica keeps them: a single member counts as its quorum, and the transport
// would take the dropped ones for removed.
func (n *Node) dropNewcomers() {
	if n.role != Joining && n.now-n.peers.QuorumMissedAt >= newcomerTimeout {
		n.peers.DropNewcomers()
	}
}

func (n *Node) validateHello(h *wire.Hello) error {
	p := n.peers.Find(h.Replica)
	switch {
	case h.Cluster != n.config.Cluster:
		return fmt.Errorf("replica %d belongs to cluster %x, this one to %x", h.Replica, h.Cluster, n.config.Cluster)
	case h.LineageID != n.members.LineageID:
		return fmt.Errorf("replica %d is in lineage %v of the cluster, this one in %v: the later one was restored from a "+
			"snapshot, so empty the others", h.Replica, h.LineageID, n.members.LineageID)
	case p == nil || h.Replica == n.config.ID:
		return fmt.Errorf("replica %d is not another member of this cluster", h.Replica)
	case h.Incarnation != p.Incarnation:
		return fmt.Errorf("replica %d has incarnation %x, but must have %x: restore its own "+
			"directory, or replace it", h.Replica, h.Incarnation, p.Incarnation)
	case h.ReceiverIncarnation != 0 && h.ReceiverIncarnation != n.config.Incarnation:
		return fmt.Errorf("replica %d expects incarnation %x of this replica, which has %x: restore its own "+
			"directory, or replace it", h.Replica, h.ReceiverIncarnation, n.config.Incarnation)
	case h.Program.Machine != "" && h.Program.Machine != n.ownProgram.offered.Machine:
		return fmt.Errorf("replica %d has the state machine %q, and this one %q: run the cluster's program on both",
			h.Replica, h.Program.Machine, n.ownProgram.offered.Machine)
	case h.FormatMax < wire.FormatMin:
		return fmt.Errorf("replica %d only supports format level %d: stop all replicas, and start them with this version",
			h.Replica, h.FormatMax)
	case h.FormatMin > n.config.FormatMax:
		return fmt.Errorf("replica %d supports formats %d to %d, this one %d to %d: upgrade the older of the two",
			h.Replica, h.FormatMin, h.FormatMax, wire.FormatMin, n.config.FormatMax)
	case n.role != Joining && (h.FormatMin > n.members.Format || h.FormatMax < n.members.Format):
		return fmt.Errorf("replica %d supports format levels %d to %d, and the cluster is at level %d: run a version there "+
			"that supports it", h.Replica, h.FormatMin, h.FormatMax, n.members.Format)
	case n.role != Joining && h.Epoch() == n.members.Epoch:
		return n.checkSameMembers(h)
	}
	return nil
}

// checkSameMembers returns an error if a peer has different voters or quorums in the same epoch (rule M4). By rule J4,
// this requires a bug or an edited directory.
func (e *epoch) checkSameMembers(h *wire.Hello) error {
	own, theirs := e.members.Membership(), h.Members.Membership()
	hasSameQuorums := slices.Equal(own.Voters, theirs.Voters) && own.F == theirs.F && own.E == theirs.E
	if !hasSameQuorums || h.Members.Format != e.members.Format {
		return fmt.Errorf("replica %d has the voters %v, f=%d, e=%d and format level %d, but this one %v, %d, %d and %d: "+
			"replace one of the two, and report a bug", h.Replica, theirs.Voters, theirs.F, theirs.E, h.Members.Format,
			own.Voters, own.F, own.E, e.members.Format)
	}
	return nil
}

// maybeEndProbation ends probation as soon as a quorum has sent its hellos, provided that none of them remembers more
// of this replica's log than the replica itself. A copy needs the hellos of all voters.
func (n *Node) maybeEndProbation() {
	hellos := 0
	for _, p := range n.peers.All {
		if p.IsVoter && (p.HelloAccepted || p.Replica == n.config.ID) {
			hellos++
		}
	}
	needed := n.membership.SlowQuorum()
	if n.awaitsLineages {
		needed = n.membership.N()
	}
	switch {
	case n.probationOver || n.role == Joining || n.fatalErr != nil:
		return
	case n.role != Removed && hellos < needed:
		return // a removed replica never votes, and may need to contact members that it does not know yet
	case n.role != Removed && len(n.VotersYetToConfirmCopy()) > 0:
		return
	case n.config.ConfirmCopy != nil:
		if err := n.config.ConfirmCopy(); err != nil {
			n.fatalErr = err
			return
		}
	}
	n.probationOver = true
	n.passSuspicionsToCore()
}

// VotersYetToConfirmCopy returns the voters whose hellos are still needed because this replica's files may be a copy.
// Any of them may be the only one that knows a vote of the original, and that may have voted in a later epoch than the
// copy has reached.
func (n *Node) VotersYetToConfirmCopy() (awaited []wire.Member) {
	if n.config.ConfirmCopy == nil || n.probationOver {
		return nil
	}
	voters := n.members.Voters
	if n.newestMembers.Epoch > n.members.Epoch {
		voters = slices.Concat(voters, n.newestMembers.Voters)
	}
	for _, m := range voters {
		p := n.peers.Find(m.Replica)
		isListed := slices.ContainsFunc(awaited, func(a wire.Member) bool { return a.Replica == m.Replica })
		hasConfirmed := p != nil && p.HelloAccepted
		if m.Replica != n.config.ID && !hasConfirmed && !isListed {
			awaited = append(awaited, m)
		}
	}
	return awaited
}

// passSuspicionsToCore tells a new core which voters are suspected.
func (n *Node) passSuspicionsToCore() {
	if !n.mayPromise() {
		return
	}
	for _, p := range n.peers.All {
		if p.Suspected && p.IsVoter {
			n.core.Suspect(n.now, p.Replica, true)
		}
	}
}

// ProbationOver reports whether enough voters have sent hellos since the start, none of which showed a loss of data.
func (n *Node) ProbationOver() bool { return n.probationOver }
