package wire

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
)

// Member describes a member of the cluster.
type Member struct {
	Replica     epaxos.ReplicaID
	Incarnation uint64   // the incarnation that may connect
	Fingerprint [32]byte // of the public key in its certificate
	Addr        string   // host:port at which other members can reach it
	Name        string   // region or site; may be empty
}

// Members is the membership of one epoch. It is part of the applied state, so the transaction that saves the
// execution of a Reconfigure also changes it.
type Members struct {
	Epoch       epaxos.Epoch
	F, E        int              // see epaxos.Membership
	Format      uint32           // the format level of the cluster
	Voters      []Member         // sorted by replica ID
	Learners    []Member         // sorted by replica ID
	NextReplica epaxos.ReplicaID // all lower IDs have been used
	History     epaxos.History   // the history of the cluster
}

// LearnersMax is the maximum number of learners.
const LearnersMax = 64

// Membership returns the part of the membership that is required for the protocol.
func (m *Members) Membership() epaxos.Membership {
	voters := make([]epaxos.ReplicaID, len(m.Voters))
	for i := range m.Voters {
		voters[i] = m.Voters[i].Replica
	}
	return epaxos.Membership{Epoch: m.Epoch, Voters: voters, F: m.F, E: m.E}
}

// Find returns the member with this ID.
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
		if len(member.Addr) > EndpointMax || len(member.Name) > NameMax {
			return fmt.Errorf("membership: address or name of replica %d is longer than %d or %d bytes",
				member.Replica, EndpointMax, NameMax)
		}
	}
	return nil
}

// ValidateNext returns an error if next is not allowed to follow m (rule M1 in docs/protocol.md).
func (m *Members) ValidateNext(next *Members) error {
	if next.Epoch != m.Epoch+1 {
		return fmt.Errorf("superseded: the change was made for epoch %d, but the current epoch is %d",
			int64(next.Epoch)-1, m.Epoch)
	}
	if err := next.Validate(); err != nil {
		return err
	}
	if next.History != m.History {
		return fmt.Errorf("membership: it belongs to history %v, but the current one is %v", next.History, m.History)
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
		case !known && member.Replica < m.NextReplica:
			return fmt.Errorf("membership: the ID %d has been used before: the next one is %d", member.Replica, m.NextReplica)
		}
	}
	return nil
}

const (
	membersFields      = 8
	fullMemberFields   = 5
	fullMemberMinBytes = 1 + fullMemberFields
	fingerprintBytes   = 32
)

// AppendMembers appends [epoch, f, e, format, [voter...], [learner...], next replica, history]. A member is [replica,
// incarnation, fingerprint, address, name].
func AppendMembers(dst []byte, m *Members) []byte {
	e := newEncoder(dst)
	e.members(m)
	return e.finish()
}

// DecodeMembers decodes the output of AppendMembers, without validating it.
func DecodeMembers(body []byte) (Members, error) { return decode("Members", body, (*decoder).members) }

func (e *encoder) members(m *Members) {
	e.array(membersFields)
	e.uint(uint64(m.Epoch))
	e.uint(uint64(m.F))
	e.uint(uint64(m.E))
	e.uint(uint64(m.Format))
	e.fullMembers(m.Voters)
	e.fullMembers(m.Learners)
	e.uint(uint64(m.NextReplica))
	e.history(m.History)
}

func (e *encoder) fullMembers(members []Member) {
	e.array(len(members))
	for i := range members {
		m := &members[i]
		e.array(fullMemberFields)
		e.uint(uint64(m.Replica))
		e.uint(m.Incarnation)
		e.bytes(m.Fingerprint[:])
		e.text(m.Addr)
		e.text(m.Name)
	}
}

func (d *decoder) members() Members {
	d.exactFields("members", membersFields)
	return Members{
		Epoch: d.epoch("epoch"), F: int(d.uint("f", 0, epaxos.VotersMax)), E: int(d.uint("e", 0, epaxos.VotersMax)),
		Format:   uint32(d.uint("format", 0, math.MaxUint32)),
		Voters:   d.fullMembers("voters", epaxos.VotersMax),
		Learners: d.fullMembers("learners", LearnersMax), NextReplica: d.replica("next replica"),
		History: d.history(),
	}
}

func (d *decoder) fullMembers(field string, limit int) []Member {
	n := d.array(field, fullMemberMinBytes, limit)
	if n == 0 {
		return nil
	}
	members := make([]Member, 0, n)
	for i := 0; i < n && d.ok(); i++ {
		d.exactFields(field, fullMemberFields)
		m := Member{Replica: d.replica(field), Incarnation: d.uint64(field)}
		if b := d.bytesNoCopy(field, fingerprintBytes); copy(m.Fingerprint[:], b) < fingerprintBytes {
			d.fail(field, "a fingerprint of %d bytes", len(b))
		}
		m.Addr, m.Name = d.text(field, EndpointMax), d.text(field, NameMax)
		members = append(members, m)
	}
	return members
}
