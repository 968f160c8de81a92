package replica

import (
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/replica/peers"
	"github.com/epaxos/epaxos/internal/replica/snapshots"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// Deleting data needs disk space, too, so a replica must refuse new data before its disk is full. This file turns the
// free space into one of four levels, each of which allows less. Voters tell each other their levels, because all of
// them must store what one accepts (rules U9 and U10 of docs/internals/protocol).

var (
	// ErrDiskLow means that the remaining disk space of this replica, or of a voter without which it has no quorum, is
	// kept for requests that delete data.
	ErrDiskLow = wire.RefuseForNow(wire.CodeUnavailable,
		"the disk of the replica or of a voter that it needs is nearly full, so it accepts no new "+
			"data: delete keys as an administrator, or free disk space")
)

// diskLevel says how close the free disk space is to Config.ReserveBytes. A higher level means less space. The
// values are sent in gossip.
type diskLevel uint8

const (
	spaceAmple    diskLevel = iota
	spaceLow                // nobody may add data
	spaceScarce             // users who are not administrators may only keep and close their sessions
	spaceCritical           // only administrators may propose, because every command needs space in the log
)

// measureStorage continues to measure the data of each user, and updates diskLevel. While space is short, it drops the
// snapshots of users who are not administrators, and triggers garbage collection.
func (n *Node) measureStorage() {
	complete, err := n.state.MeasureUsage(n.config.TurnWork/4 + 1)
	if err != nil {
		n.fatalErr = fmt.Errorf("measure the data of users: %w", err)
	}
	n.measuringUsage = !complete
	reserve := n.config.ReserveBytes
	if reserve == 0 {
		return
	}
	u := n.config.Store.Usage()
	needed := max(n.FreeBytesMin(u), n.stateReceiver.NeededFreeBytes())
	if files := n.config.Journal.Files; files != nil {
		files.KeepFree(needed + reserve) // the journal shrinks before any write is refused (rule H12)
	}
	switch {
	case u.FreeBytes >= needed:
		n.diskLevel = spaceAmple
		return
	case u.FreeBytes >= reserve+reserve/2+u.CompactionBytes:
		n.diskLevel = spaceLow
	case u.FreeBytes >= reserve+reserve/4:
		n.diskLevel = spaceScarce
	default:
		n.diskLevel = spaceCritical
	}
	n.snapshots.DropNonAdmin(snapshots.ErrDiskFull)
	n.unsaved.markDirty(n.now) // the store only collects garbage when it saves
}

// isReclaimUrgent reports whether freeing space matters more than the earlier states that we keep for other members. At
// spaceLow, a running transfer may finish first. It is also urgent if this voter is behind: the data of an aborted
// transfer may take the space that the next transfer needs.
func (n *Node) isReclaimUrgent() bool {
	needsSpace := n.diskLevel > spaceLow || n.diskLevel == spaceLow && !n.stateSender.HasLongTransfer(n.now)
	isBehind := n.isVoter() && n.peers.EpochSuperseded()
	return needsSpace || isBehind
}

// FreeBytesMin returns the free disk space below which the node refuses new data, given the usage of its store.
func (n *Node) FreeBytesMin(u storage.Usage) uint64 { return 2*n.config.ReserveBytes + u.HeadroomBytes }

// quorumDiskLevel returns the level that applies to our proposals. They need this replica and enough others for a
// quorum, so we take the working voters with the most space, and the fullest disk among them counts. Without a working
// quorum, the fullest of all counts, by the last reports.
func (n *Node) quorumDiskLevel() diskLevel {
	if !n.isVoter() {
		return n.diskLevel
	}
	var working [spaceCritical + 1]int
	fullest := n.diskLevel
	for _, p := range n.peers.All {
		if !n.isOtherVoter(p) {
			continue
		}
		fullest = max(fullest, diskLevel(p.DiskLevel))
		if !p.Suspected && !p.IsLateForOurEpoch && !n.isGossipOverdue(p) {
			working[p.DiskLevel]++
		}
	}
	missing := n.peers.QuorumSize - 1
	for level := range fullest {
		missing -= working[level]
		if missing <= 0 {
			return max(level, n.diskLevel)
		}
	}
	return fullest
}

// isOtherVoter reports whether a peer votes in this epoch, and is not this replica itself.
func (n *Node) isOtherVoter(p *peers.Peer) bool { return p.IsVoter && p.Replica != n.config.ID }

// noteDiskReport records the gossip of a voter about its disk. Even a replica with a full disk, which ignores all else,
// does this, so that it can tell its operator whether the others still work.
func (n *Node) noteDiskReport(p *peers.Peer, m epaxos.Message) {
	if gossip, ok := m.(epaxos.Gossip); ok {
		p.DiskLevel = min(gossip.DiskLevel, uint8(spaceCritical))
		p.GossipReceivedAt = n.now
	}
}

// isGossipOverdue reports whether the gossip of a voter is overdue. One with a full disk is not suspected, but sends
// none. We tolerate the loss of one message.
func (n *Node) isGossipOverdue(p *peers.Peer) bool {
	return p.GossipReceivedAt == 0 || n.now-p.GossipReceivedAt > n.epaxos.IdleGossipInterval()*5/2
}

// votersWithoutGossip returns the other voters whose gossip is overdue. Only a voter receives gossip.
func (n *Node) votersWithoutGossip() (quiet []epaxos.ReplicaID) {
	for _, p := range n.peers.All {
		if n.isVoter() && n.isOtherVoter(p) && n.isGossipOverdue(p) {
			quiet = append(quiet, p.Replica)
		}
	}
	return quiet
}

// lowDisks returns the voters whose disks have no room for new data, by their last reports.
func (n *Node) lowDisks() (low []epaxos.ReplicaID) {
	if n.isVoter() && n.diskLevel != spaceAmple {
		low = append(low, n.config.ID)
	}
	for _, p := range n.peers.All {
		if n.isOtherVoter(p) && diskLevel(p.DiskLevel) != spaceAmple {
			low = append(low, p.Replica)
		}
	}
	return low
}

// allowsRestrictedUser reports whether a user who is not an administrator may propose a request that adds no data.
func (s diskLevel) allowsRestrictedUser(request *epaxos.Request, f epaxos.Footprint) bool {
	switch {
	case s == spaceLow:
		return !f.IsControl()
	case s == spaceScarce && isSessionOp(request):
		op, _ := wire.DecodeSessionOp(request.Payload) // a malformed one has no kind
		return op.Kind == wire.SessionKeepAlive || op.Kind == wire.SessionCheckpoint || op.Kind == wire.SessionClose
	default:
		return s == spaceAmple
	}
}

// checkMayAddData returns an error if a request could add data, and its user must not add any now: the user has reached
// the quota, with keys or with the lists of leases, has too many tombstones, or the disks are nearly full.
func (n *Node) checkMayAddData(u *wire.User, level diskLevel, d *execution.Description) error {
	switch {
	case !d.Grows || d.Footprint.ReadsOnly():
		return nil
	case u.Admin && !n.config.Machine.KnowsGrowth(): // somebody must be able to free space
		return nil
	case n.sessions.ListsExceedQuota(u, d.Footprint):
		return fmt.Errorf("the leases of user %q list too many keys (inspecting a lease drops its deleted ones): %w",
			u.Name, ErrQuotaExceeded)
	case n.hasTooManyTombstones(u):
		return ErrTooManyTombstones
	}
	if err := n.checkQuota(u, d); err != nil {
		return err
	}
	if level != spaceAmple {
		return ErrDiskLow
	}
	return nil
}

// Usage returns the bytes that count towards the quota of a user, as far as they are measured yet.
func (n *Node) Usage(user string) uint64 { return n.state.Usage(user) }
