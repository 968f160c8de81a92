package replica

import (
	"time"

	"github.com/epaxos/epaxos/internal/admission"
)

// The pressure of the voters, by which the server limits restricted users (rule U8).

// backlogAgeMin is how long a voter must have commands left after each turn until it is under pressure.
const backlogAgeMin = 250 * time.Millisecond

// SetPressure sets a cause that only the caller can see, or admission.None.
func (n *Node) SetPressure(cause admission.Cause) { n.outsidePressure = cause }

// ownPressure returns why this replica is under pressure. A transfer comes first, because the others never ignore it.
func (n *Node) ownPressure() admission.Cause {
	switch {
	case n.stateSender.hasLongTransfer(n.now):
		return admission.Transfer
	case n.backlogSince > 0 && n.now-n.backlogSince >= backlogAgeMin:
		return admission.Backlog
	case n.storeWriteRate > 0:
		return admission.Store
	case n.quorumDiskLevel() != spaceAmple: // requests that add no data can still leave garbage
		return admission.Disk
	default:
		return n.outsidePressure
	}
}

// Pressures returns the pressure of this replica, and that of the other voters that are not suspected.
func (n *Node) Pressures() []admission.Report {
	reports := []admission.Report{{Voter: n.config.ID, Cause: n.ownPressure(), IsSelf: true}}
	for _, p := range n.peers.all {
		if n.core != nil && p.isVoter && p.Replica != n.config.ID && !p.suspected {
			reports = append(reports, admission.Report{Voter: p.Replica, Cause: admission.Cause(n.epaxos.Pressure(p.Replica))})
		}
	}
	return reports
}
