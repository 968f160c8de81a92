package replica

import (
	"time"

	"github.com/epaxos/epaxos/internal/admission"
)

// A voter is under pressure if it cannot keep up, for example with executing commands. It tells the others in its
// gossip, because their clients cause its work as much as its own do. The servers then slow down restricted users until
// the pressure ends (rule U8 of docs/internals/protocol).

// pressureState holds the causes of pressure that no other part of the node remembers.
type pressureState struct {
	backlogSince    time.Duration   // since when each turn has left commands that it could execute, or 0
	causeFromServer admission.Cause // the cause that the server has last reported
	storeIsBehind   bool
	storePolledAt   time.Duration
}

func (p *pressureState) isMemoryShort() bool { return p.causeFromServer == admission.LowMemory }

// reportPressure passes the pressure of this replica to its gossip.
func (n *Node) reportPressure() {
	if p := &n.pressure; n.now-p.storePolledAt >= storePollInterval {
		p.storeIsBehind, p.storePolledAt = n.config.Store.CompactionsLag(), n.now
	}
	n.epaxos.SetPressure(uint8(n.ownPressure()))
}

// SetPressure sets a cause that only the caller can see, or admission.NoPressure.
func (n *Node) SetPressure(cause admission.Cause) { n.pressure.causeFromServer = cause }

// ownPressure returns why this replica is under pressure. A transfer comes first, because the others never ignore it.
func (n *Node) ownPressure() admission.Cause {
	switch {
	case n.stateSender.HasLongTransfer(n.now):
		return admission.StateTransfer
	case n.pressure.backlogSince > 0 && n.now-n.pressure.backlogSince >= backlogAgeMin:
		return admission.ExecutionBacklog
	case n.pressure.storeIsBehind:
		return admission.CompactionBacklog
	case n.quorumDiskLevel() != spaceAmple: // requests that add no data can still leave garbage
		return admission.LowDiskSpace
	default:
		return n.pressure.causeFromServer
	}
}

// Pressures returns the pressure of this replica, and that of the other voters that are not suspected.
func (n *Node) Pressures() []admission.PressureReport {
	reports := []admission.PressureReport{{Voter: n.config.ID, Cause: n.ownPressure(), IsSelf: true}}
	for _, p := range n.peers.All {
		if n.isVoter() && n.isOtherVoter(p) && !p.Suspected {
			cause := admission.Cause(n.epaxos.Pressure(p.Replica))
			reports = append(reports, admission.PressureReport{Voter: p.Replica, Cause: cause})
		}
	}
	return reports
}
