package wire

import (
	"errors"
	"fmt"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
)

// Member describes a member of the cluster.
type Member struct {
	Replica     epaxos.ReplicaID
	Incarnation uint64 // the incarnation that may connect
	Addr        string // host:port at which other members can reach it
	Name        string // the name in its certificate
}

// Members is the membership of one epoch. It is part of the applied state, so the transaction that saves the
// execution of a Reconfigure also changes it.
type Members struct {
	Epoch       epaxos.Epoch
	F, E        int              // tolerated crashes, overall and on the fast path
	Format      uint32           // the format level of the cluster
	Voters      []Member         // sorted by replica ID
	Learners    []Member         // sorted by replica ID
	NextReplica epaxos.ReplicaID // all lower IDs have been used
	LineageID   epaxos.LineageID // the lineage of the cluster
	LocalReads  []LocalPrefix    // sorted by prefix
	Revocations []Revocation     // sorted by name

	// PreferredAnchor is the name of the voter that an operator wants as the anchor (rule N9). It has no effect while no
	// voter has this name.
	PreferredAnchor string
}

// FormatOfPreferredAnchors is the format level from which Members.PreferredAnchor may be set.
const FormatOfPreferredAnchors uint32 = 5

// LearnersMax is the maximum number of learners.
const LearnersMax = 64

// Membership returns the part of the membership that is required for the protocol, but for the anchor.
func (m *Members) Membership() epaxos.Membership {
	voters := make([]epaxos.ReplicaID, len(m.Voters))
	var preferred epaxos.ReplicaID
	for i := range m.Voters {
		voters[i] = m.Voters[i].Replica
		if m.PreferredAnchor != "" && m.Voters[i].Name == m.PreferredAnchor {
			preferred = voters[i]
		}
	}
	var ranges []epaxos.LocalRange
	for _, l := range m.LocalReads {
		ranges = append(ranges, epaxos.LocalRange{Key: l.Prefix, End: PrefixEnd(l.Prefix), Readers: l.Readers})
	}
	return epaxos.Membership{
		Epoch: m.Epoch, Voters: voters, F: m.F, E: m.E, LocalReads: ranges, PreferredAnchor: preferred,
	}
}

// Find returns the member with this ID, whether it is a voter, and whether there is such a member.
func (m *Members) Find(id epaxos.ReplicaID) (member Member, votes, found bool) {
	if i := memberIndex(m.Voters, id); i >= 0 {
		return m.Voters[i], true, true
	}
	if i := memberIndex(m.Learners, id); i >= 0 {
		return m.Learners[i], false, true
	}
	return Member{}, false, false
}

func memberIndex(members []Member, id epaxos.ReplicaID) int {
	return slices.IndexFunc(members, func(m Member) bool { return m.Replica == id })
}

// All returns all voters and learners.
func (m *Members) All() []Member { return append(slices.Clone(m.Voters), m.Learners...) }

// Clone returns a copy.
func (m *Members) Clone() Members {
	c := *m
	c.Voters, c.Learners = slices.Clone(m.Voters), slices.Clone(m.Learners)
	c.LocalReads, c.Revocations = slices.Clone(m.LocalReads), slices.Clone(m.Revocations)
	for i := range c.LocalReads {
		c.LocalReads[i].Readers = slices.Clone(c.LocalReads[i].Readers)
	}
	return c
}

// Validate returns an error if the membership is invalid.
func (m *Members) Validate() error {
	if err := m.Membership().Validate(); err != nil {
		return err
	}
	if len(m.Learners) > LearnersMax {
		return fmt.Errorf("membership: %d learners: the limit is %d", len(m.Learners), LearnersMax)
	}
	if m.Format < 1 {
		return errors.New("membership: format level 0 is invalid: levels start at 1")
	}
	for i, l := range m.Learners {
		if l.Replica == 0 || i > 0 && m.Learners[i-1].Replica >= l.Replica || memberIndex(m.Voters, l.Replica) >= 0 {
			return fmt.Errorf("membership: learner %d: IDs must be positive, ascending and distinct", l.Replica)
		}
	}
	for _, member := range m.All() {
		if member.Replica >= m.NextReplica {
			return fmt.Errorf("membership: replica %d is invalid: the next new ID is %d", member.Replica, m.NextReplica)
		}
		if len(member.Addr) > EndpointBytesMax || len(member.Name) > NameBytesMax {
			return fmt.Errorf("membership: address or name of replica %d is longer than %d or %d bytes",
				member.Replica, EndpointBytesMax, NameBytesMax)
		}
	}
	if len(m.PreferredAnchor) > NameBytesMax {
		return fmt.Errorf("membership: the name of the anchor is longer than %d bytes", NameBytesMax)
	}
	if m.PreferredAnchor != "" {
		if err := (Feature{Name: "choosing the anchor", Level: FormatOfPreferredAnchors}).CheckLevel(m.Format); err != nil {
			return err
		}
	}
	if err := m.validateRevocations(); err != nil {
		return err
	}
	return m.validateLocalReads()
}

// ValidateNext returns an error if next is not allowed to follow m (rule M1 in docs/internals/protocol).
func (m *Members) ValidateNext(next *Members) error {
	if next.Epoch != m.Epoch+1 {
		return fmt.Errorf("superseded: the change was made for epoch %d, but the current epoch is %d",
			int64(next.Epoch)-1, m.Epoch)
	}
	if err := next.Validate(); err != nil {
		return err
	}
	if next.LineageID != m.LineageID {
		return fmt.Errorf("membership: it belongs to lineage %v, but the current one is %v", next.LineageID, m.LineageID)
	}
	if next.NextReplica < m.NextReplica || next.Format < m.Format {
		return fmt.Errorf("membership: the next ID %d and the format level %d must not decrease",
			m.NextReplica, m.Format)
	}
	for _, member := range next.All() {
		switch old, _, known := m.Find(member.Replica); {
		case known && old.Incarnation != member.Incarnation:
			return fmt.Errorf("membership: replica %d has incarnation %x, not %x: a new replica needs a new ID",
				member.Replica, old.Incarnation, member.Incarnation)
		case known && old.Name != member.Name:
			return fmt.Errorf("membership: replica %d is called %s, not %s: a new name needs a new replica",
				member.Replica, old.Name, member.Name)
		case !known && member.Replica < m.NextReplica:
			return fmt.Errorf("membership: the ID %d has been used before: the next one is %d", member.Replica, m.NextReplica)
		}
	}
	return nil
}
