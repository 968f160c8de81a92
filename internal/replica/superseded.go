package replica

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// ErrSuperseded means that a member has gone on to a later history of the cluster (rule J11).
var ErrSuperseded = errors.New("the cluster has a later history")

// HistoryReport is what the replica at the address of a member says about itself.
type HistoryReport struct {
	Name     string // from its certificate
	IssuedAt uint64 // when that became valid, in seconds since 1970

	Incarnation uint64
	History     epaxos.HistoryID
	Forced      bool          // whether it has begun this history with the directory of an earlier one
	Members     *wire.Members // nil if it has not told them
}

// NoteHistories takes the responses to one round of questions. If a member is in a later history, the node stops with
// ErrSuperseded.
func (n *Node) NoteHistories(now time.Duration, reports []HistoryReport) {
	n.advanceClock(now)
	members := &n.members // another member may know of a removal that we have missed
	for _, r := range reports {
		if r.History == members.HistoryID && r.Members != nil && r.Members.Epoch > members.Epoch && r.isOf(&n.members) {
			members = r.Members
		}
	}
	for _, r := range reports {
		if r.History > n.members.HistoryID && r.isOf(members) && n.fatalErr == nil {
			n.fatalErr = fmt.Errorf("%w: the member %s is in history %v, and this replica in %v", ErrSuperseded, r.Name,
				r.History, n.members.HistoryID)
		}
	}
	n.awaitsHistories = false
	n.maybeEndProbation()
}

// isOf reports whether the report comes from one of the members. After a restore, a member only keeps its name. But a
// survivor also keeps its incarnation, which tells it from a disk that was replaced.
func (r *HistoryReport) isOf(members *wire.Members) bool {
	return r.IssuedAt >= members.NotBefore(r.Name) && slices.ContainsFunc(members.All(), func(m wire.Member) bool {
		return m.Name == r.Name && (!r.Forced || m.Incarnation == r.Incarnation)
	})
}
