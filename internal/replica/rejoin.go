package replica

import (
	"cmp"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// A voter that returns after an outage may need a while to execute what it has missed. Its clients would wait for as
// long, although other replicas could serve them at once. So it repeatedly notes what its peers have executed. If it
// cannot reach that point within a short time, it refuses requests until it can.

// ErrCatchingUp is returned while a voter that rejoins is too far behind to serve requests soon (rule L18).
var ErrCatchingUp = wire.RefuseForNow(wire.CodeUnavailable,
	"the replica is catching up with the others: use another one")

// rejoinTracker notes whether a voter has caught up since its start or its last transfer. A later backlog does not
// count, because one heavy user could otherwise make the replica refuse all others.
type rejoinTracker struct {
	done          bool
	catchingUp    bool
	targetSlots   epaxos.Dependencies // what the peers had executed at targetTakenAt; nil if unknown
	targetEpoch   epaxos.Epoch
	targetTakenAt time.Duration
	deadline      time.Duration // when the rejoin ends in any case (rejoinTimeout); 0 until a target is missed
}

// CatchingUp reports whether this replica refuses all requests that need a quorum, because it is far behind.
func (n *Node) CatchingUp() bool { return n.rejoin.catchingUp }

func (n *Node) trackRejoin() {
	r := &n.rejoin
	switch {
	case !n.isVoter() || n.config.IsolationTimeout == 0:
		*r = rejoinTracker{}
	case n.peers.EpochSuperseded() && n.stateReceiver.IsReceiving():
		*r = rejoinTracker{catchingUp: true}
	case r.done:
	case n.peers.EpochSuperseded():
		r.catchingUp, r.targetSlots = true, nil
	case r.targetSlots == nil || r.targetEpoch != n.members.Epoch:
		r.targetSlots = n.epaxos.ExecutedByPeers()
		r.targetEpoch = n.members.Epoch
		r.targetTakenAt = n.now
	case n.graph.Executed().CoversAll(r.targetSlots), r.deadline != 0 && n.now >= r.deadline:
		*r = rejoinTracker{done: true}
	case n.now-r.targetTakenAt >= rejoinLagMax:
		r.catchingUp = true
		r.targetSlots = nil
		r.deadline = cmp.Or(r.deadline, n.now+rejoinTimeout)
	}
}
