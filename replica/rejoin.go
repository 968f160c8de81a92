package replica

import (
	"errors"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// ErrCatchingUp is returned while a voter that rejoins is too far behind to serve requests soon (rule L18).
var ErrCatchingUp = errors.New("the replica is catching up with the others: use another one")

// rejoinLagMax is the time in which a voter that rejoins must execute what its peers have reported as executed.
const rejoinLagMax = 250 * time.Millisecond

// rejoin tracks whether a voter has caught up since its start or its last state transfer. A later backlog does not
// count, because users take turns in it (rule X13), and one of them could otherwise make the replica refuse all others.
type rejoin struct {
	done        bool
	catchingUp  bool
	target      epaxos.Dependencies // what the peers had executed at targetAt; nil if unknown
	targetEpoch epaxos.Epoch
	targetAt    time.Duration
}

// CatchingUp reports whether this replica refuses all requests that need a quorum, because it is far behind.
func (n *Node) CatchingUp() bool { return n.rejoin.catchingUp }

func (n *Node) trackRejoin() {
	r := &n.rejoin
	switch {
	case n.core == nil || n.config.IsolationTimeout == 0:
		*r = rejoin{}
	case n.peers.epochSuperseded() && (!r.done || n.stateReceiver.source != 0):
		*r = rejoin{catchingUp: true}
	case r.done:
	case r.target == nil || r.targetEpoch != n.members.Epoch:
		r.target, r.targetEpoch, r.targetAt = n.epaxos.ExecutedByPeers(), n.members.Epoch, n.now
	case n.graph.Executed().CoversAll(r.target):
		*r = rejoin{done: true}
	case n.now-r.targetAt >= rejoinLagMax:
		*r = rejoin{catchingUp: true}
	}
}
