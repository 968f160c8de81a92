package forming

import (
	"errors"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// Record is what a data directory contains about the cluster of its replica. A new directory has the zero Record. The
// replica must save a changed record before it responds.
type Record struct {
	// Replica is 0 while the replica waits. Once it is set, neither it nor Plan changes again (rule J1).
	Replica epaxos.ReplicaID `json:"replica,omitempty"`
	Name    string           `json:"name,omitempty"` // set together with Replica
	// Plan is the prepared plan while the replica waits, or nil. Later, it is the plan that the replica starts with. For a
	// replica that joins after the first epoch, it contains the voters to contact, and not the replica itself.
	Plan *Plan `json:"plan,omitempty"`
	// Superseded contains the plans that a waiting replica has prepared before Plan, unless the next one had the same
	// voters. They may have started without this replica (rule J5).
	Superseded []*Plan `json:"superseded,omitempty"`
	// Restored is set when the store contains the whole state of Plan.Origin.
	Restored bool `json:"restored,omitempty"`
}

var (
	// ErrAlreadyMember means that the replica is a member already.
	ErrAlreadyMember = errors.New("it is already a member of a cluster")
	errOtherPlan     = errors.New("another command has prepared it for other members")
	errNotIncluded   = errors.New("its directory has been emptied in the meantime")
)

// Prepare returns the record of the replica with an incarnation after it has prepared a plan (rule J3).
func (r Record) Prepare(incarnation uint64, p *Plan) (Record, error) {
	switch _, included := findIncarnation(&p.Members.Members, incarnation); {
	case r.Replica != 0:
		return r, ErrAlreadyMember
	case !included:
		return r, errNotIncluded
	case p.lineage() <= r.Plan.lineage() && !p.Equal(r.Plan):
		return r, errOtherPlan
	}
	if r.Plan != nil && !slices.Equal(r.Plan.Members.Voters, p.Members.Voters) {
		r.Superseded = append(slices.Clip(r.Superseded), r.Plan)
	}
	r.Plan = p
	return r, nil
}

// Activate returns the record of the replica with an incarnation after it has become a member of a plan (rule J4).
func (r Record) Activate(incarnation uint64, p *Plan) (Record, error) {
	switch self, included := findIncarnation(&p.Members.Members, incarnation); {
	case !included:
		return r, errNotIncluded
	case !p.Equal(r.Plan):
		return r, errOtherPlan
	default:
		r.Replica = self.Replica
		r.Name = self.Name
		r.Superseded = nil
		return r, nil
	}
}

var errTwoPlans = errors.New("a disk was exchanged while the cluster was formed, so there are two plans for it. " +
	"Start all replicas of --join. If a quorum of them works, empty the directories of the others. If none " +
	"has ever worked, empty all directories and form the cluster again")

// JoinIfListed returns the record of the replica with an incarnation after it has read the description of another one.
// It becomes a member if it is among the members there (rule J5). An error says why it must not, although it is.
func (r Record) JoinIfListed(incarnation uint64, d *Description) (Record, error) {
	if r.Replica != 0 || d.Members == nil {
		return r, nil
	}
	self, found := findIncarnation(&d.Members.Members, incarnation)
	if !found {
		return r, nil
	}
	for _, p := range append(slices.Clip(r.Superseded), r.Plan) {
		if p.lineage() <= d.Members.LineageID {
			continue
		}
		// We have prepared a plan for a later lineage than d's. We only give it up if d is a replica of that plan: since d is
		// a member elsewhere, the plan can never be activated.
		if _, contained := findIncarnation(&p.Members.Members, d.Incarnation); !contained {
			return r, errTwoPlans
		}
	}
	plan := &Plan{Members: *d.Members, Origin: d.Origin}
	if d.Members.Epoch > 1 {
		contacts := slices.DeleteFunc(slices.Clone(d.Members.Voters), func(m wire.Member) bool { return m.Name == self.Name })
		if len(contacts) == 0 {
			return r, nil // nobody could send it the state
		}
		plan = &Plan{
			Members: FirstMembers(contacts, AutoFaultTolerance, AutoFaultTolerance, d.Members.Format, d.Members.LineageID),
		}
		plan.Members.Revocations = d.Members.Revocations
	}
	return Record{Replica: self.Replica, Name: self.Name, Plan: plan}, nil
}
