package api

import (
	"cmp"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// Members are the members of the cluster in one epoch. See clients.Admin.ChangeMembers.
type Members struct {
	Epoch       uint64        `json:"epoch"`
	F           int           `json:"f"` // tolerated crashes
	E           int           `json:"e"` // tolerated crashes without leaving the fast path
	Format      uint32        `json:"format"`
	NextReplica ReplicaID     `json:"next_replica"` // smaller IDs are already used
	LineageID   LineageID     `json:"history"`      // changes with each restore
	Voters      []Member      `json:"voters"`
	Learners    []Member      `json:"learners"`
	LocalReads  []LocalPrefix `json:"local_reads,omitempty"`
	Revocations []Revocation  `json:"revocations,omitempty"` // sorted by name

	// PreferredAnchor is the name of the voter that is the anchor whenever it is healthy. If it is empty, or no voter has
	// this name, the voters choose by their round trips.
	PreferredAnchor string `json:"preferred_anchor,omitempty"`
}

// Revocation revokes the certificates of replicas with a name that became valid before a time.
type Revocation struct {
	Name      string    `json:"name"`
	NotBefore time.Time `json:"not_before"` // in whole seconds
}

func (r Revocation) equal(other Revocation) bool {
	return r.Name == other.Name && r.NotBefore.Equal(other.NotBefore)
}

// Member is a voter or a learner.
type Member struct {
	Replica     ReplicaID `json:"replica"`
	Name        string    `json:"name"`        // the name in its certificate
	Addr        string    `json:"addr"`        // host:port
	Incarnation string    `json:"incarnation"` // ID of its data directory, hexadecimal
}

// Clone returns a deep copy of m.
func (m *Members) Clone() Members {
	next := *m
	next.Voters, next.Learners = slices.Clone(m.Voters), slices.Clone(m.Learners)
	next.LocalReads, next.Revocations = sortedLocalReads(m.LocalReads), slices.Clone(m.Revocations)
	return next
}

// SameAs reports whether m and other differ at most in their epochs. Both must come from the cluster, which sorts them.
func (m *Members) SameAs(other *Members) bool {
	return m.F == other.F && m.E == other.E && m.Format == other.Format && m.NextReplica == other.NextReplica &&
		m.LineageID == other.LineageID && slices.Equal(m.Voters, other.Voters) && slices.Equal(m.Learners, other.Learners) &&
		slices.EqualFunc(m.LocalReads, other.LocalReads, LocalPrefix.equal) &&
		slices.EqualFunc(m.Revocations, other.Revocations, Revocation.equal) && m.PreferredAnchor == other.PreferredAnchor
}

// Find returns the member with this ID, whether it is a voter, and whether there is such a member.
func (m *Members) Find(id ReplicaID) (member Member, isVoter, found bool) {
	is := func(one Member) bool { return one.Replica == id }
	if i := slices.IndexFunc(m.Voters, is); i >= 0 {
		return m.Voters[i], true, true
	}
	if i := slices.IndexFunc(m.Learners, is); i >= 0 {
		return m.Learners[i], false, true
	}
	return Member{}, false, false
}

// Remove removes a replica from the voters and learners. It ignores an unknown ID.
func (m *Members) Remove(id ReplicaID) {
	is := func(one Member) bool { return one.Replica == id }
	m.Voters, m.Learners = slices.DeleteFunc(m.Voters, is), slices.DeleteFunc(m.Learners, is)
}

// Revoke revokes the certificates of replicas with a name that have become valid until now, which should be the
// result of clients.Admin.AgreedTime. It does nothing if a member has this name. If 256 names are revoked already,
// it forgets the oldest revocation of a name that no member has.
func (m *Members) Revoke(name string, now time.Time) {
	if m.hasName(name) {
		return
	}
	var all wire.Members // only names and revocations matter
	for _, one := range slices.Concat(m.Voters, m.Learners) {
		all.Voters = append(all.Voters, wire.Member{Name: one.Name})
	}
	for _, r := range m.Revocations {
		all.Revoke(r.Name, uint64(r.NotBefore.Unix()))
	}
	all.Revoke(name, uint64(now.Unix()+1))
	m.Revocations = nil
	for _, r := range all.Revocations {
		m.Revocations = append(m.Revocations, Revocation{Name: r.Name, NotBefore: time.Unix(int64(r.NotBefore), 0).UTC()})
	}
}

func (m *Members) hasName(name string) bool {
	return slices.ContainsFunc(slices.Concat(m.Voters, m.Learners), func(one Member) bool { return one.Name == name })
}

// SetFaultTolerance sets F and E. If they are negative, they become the largest possible values for the number of
// voters.
func (m *Members) SetFaultTolerance(f, e int) {
	m.F, m.E = f, e
	if f < 0 {
		m.F = (len(m.Voters) - 1) / 2
	}
	if e < 0 {
		m.E = epaxos.LargestE(len(m.Voters), m.F)
	}
}

// WaitingReplicas returns the replicas that wait according to some statuses and are not among the members, sorted by
// name. A replica is refused if any of the statuses refuses it.
func (m *Members) WaitingReplicas(statuses []*Status) (all []WaitingReplica) {
	members := slices.Concat(m.Voters, m.Learners)
	for _, s := range statuses {
		for _, w := range s.Waiting {
			i := slices.IndexFunc(all, func(other WaitingReplica) bool { return other.Incarnation == w.Incarnation })
			switch {
			case slices.ContainsFunc(members, func(one Member) bool { return one.Incarnation == w.Incarnation }):
			case i < 0:
				all = append(all, w)
			case all[i].Refusal == "" || all[i].Temporary && w.Refusal != "":
				all[i] = w
			}
		}
	}
	slices.SortStableFunc(all, func(a, b WaitingReplica) int { return cmp.Compare(a.Name, b.Name) })
	return all
}

// Named returns the members with a name, the voter first. There are two while a learner replaces a voter.
func (m *Members) Named(name string) []Member {
	return slices.DeleteFunc(slices.Concat(m.Voters, m.Learners), func(one Member) bool { return one.Name != name })
}

// Update changes the address of a member.
func (m *Members) Update(id ReplicaID, addr string) {
	for _, all := range [][]Member{m.Voters, m.Learners} {
		for i := range all {
			if all[i].Replica == id {
				all[i].Addr = addr
			}
		}
	}
}
