package replica

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// After a restore, machines of the old cluster may boot again, form a quorum, and acknowledge writes that the new
// cluster never gets. So while a member is silent, the server asks who runs at its address. If that is the same member
// in a later lineage, this replica stops for good.

// ErrSuperseded means that a member has gone on to a later lineage of the cluster (rule J11).
var ErrSuperseded = errors.New("the cluster has a later lineage")

// LineageReport is what the replica at the address of a member says about itself.
type LineageReport struct {
	Name     string // from its certificate
	IssuedAt uint64 // when that became valid, in seconds since 1970

	Lineage epaxos.LineageID
	Members *wire.Members // nil if it has not told them
}

// NoteLineages takes the responses to one round of questions. If a member is in a later lineage, the node stops with
// ErrSuperseded.
func (n *Node) NoteLineages(now time.Duration, reports []LineageReport) {
	n.advanceClock(now)
	members := &n.members // another member may know of a removal that we have missed
	for _, r := range reports {
		hasNewerMembers := r.Lineage == members.LineageID && r.Members != nil && r.Members.Epoch > members.Epoch
		if hasNewerMembers && r.isFromMemberOf(&n.members) {
			members = r.Members
		}
	}
	for _, r := range reports {
		if r.Lineage > n.members.LineageID && r.isFromMemberOf(members) && n.fatalErr == nil {
			n.fatalErr = fmt.Errorf("%w: the member %s is in lineage %v, and this replica in %v", ErrSuperseded, r.Name,
				r.Lineage, n.members.LineageID)
		}
	}
	n.awaitsLineages = false
	n.maybeEndProbation()
}

// isFromMemberOf reports whether the report comes from one of the members. After a restore, a member only keeps its
// name.
func (r *LineageReport) isFromMemberOf(members *wire.Members) bool {
	hasName := func(m wire.Member) bool { return m.Name == r.Name }
	return r.IssuedAt >= members.NotBefore(r.Name) && slices.ContainsFunc(members.All(), hasName)
}
