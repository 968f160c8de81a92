package replica

import (
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// A replica that was removed must not stop at once. It may be the only one that knows the end of the old epoch, or has
// the state with which the new one begins. This file says when the others no longer need it (rule M12 in
// docs/internals/protocol).

// NoteRemovalReportedBy records that a peer rejected this replica because it was removed.
func (n *Node) NoteRemovalReportedBy(now time.Duration, by epaxos.ReplicaID) {
	n.advanceClock(now)
	p := n.peers.Find(by)
	if p == nil {
		return
	}
	p.ReportsUsRemoved = true
	if n.role == Removed {
		n.peers.NoteEpoch(p, n.members.Epoch)
	}
}

// MayRetire reports whether the other members no longer need a removed replica. If this replica has executed its
// removal, this is the case once a quorum has begun the next epoch (rule M12). If it has only been told of its removal,
// the others may still need its vote to finish the epoch. It may then only retire when too few voters still accept it
// to form a quorum with it.
func (n *Node) MayRetire() bool {
	if n.role == Removed {
		return n.peers.QuorumHasBegunEpoch()
	}
	left, rejected := 0, false
	for _, p := range n.peers.All {
		if !p.IsVoter {
			continue
		}
		rejected = rejected || p.ReportsUsRemoved
		if p.Replica == n.config.ID || !p.ReportsUsRemoved && !p.Suspected {
			left++
		}
	}
	return rejected && left < n.membership.SlowQuorum()
}
