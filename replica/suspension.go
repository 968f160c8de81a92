package replica

import (
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// suspension postpones the execution of one user's commands while nobody else needs them (rule U22).
type suspension struct {
	user      string // empty if there is none
	applies   bool   // for the rest of this turn
	readWaits bool   // whether the last turn has left a read of another user that waits for execution
}

// SuspendUser keeps Execute from applying the commands of a user, unless another one may need them, or the replica is
// short of memory. The caller must soon end this with an empty name, and keep calling Tick until then.
func (n *Node) SuspendUser(user string) { n.suspension.user = user }

// updateSuspension decides whether the suspension applies in this turn. It checks the waits that the graph cannot see.
func (n *Node) updateSuspension() {
	s := &n.suspension
	isOtherUser := func(h *heldRequest) bool { return h.request.Originator() != s.user }
	s.applies = s.user != "" && !n.shortOfMemory && !s.readWaits && !n.epaxos.Quiescing() &&
		!slices.ContainsFunc(n.held, isOtherUser)
	s.readWaits = false
}

// noteWaitingRead lifts the suspension for the next turn if a read may need that. A token does not count, because it
// can be one that is never reached.
func (s *suspension) noteWaitingRead(r *pendingRead) {
	if r.hasReadPoint && r.Consistency == wire.Linearizable && !r.isStalenessProbe && r.User != s.user {
		s.readWaits = true
	}
}

// checkSuspended reports whether the next command must wait. If another user needs it, the suspension is lifted for
// this turn, because finding that out for each command would take too long.
func (n *Node) checkSuspended(c *epaxos.Command) bool {
	s := &n.suspension
	if !s.applies || len(c.Requests) == 0 || c.Requests[0].Originator() != s.user {
		return false
	}
	s.applies = n.graph.DelaysOnly(s.user)
	return s.applies
}
