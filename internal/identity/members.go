package identity

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// Member is a voter or learner. It only contains what the transport needs.
type Member struct {
	Replica      epaxos.ReplicaID
	Name         string // the name in its certificate
	Incarnation  uint64 // identifies its data directory
	NotBefore    uint64 // certificates that became valid earlier are revoked, in seconds since 1970 (rule M18)
	Addr         string // host:port
	FallbackAddr string // used if the replica is not at Addr; may be empty
}

// Members determines which replica IDs a certificate may use. It is immutable, so a new one must be created for each
// membership change. A nil *Members has no cluster and no members.
type Members struct {
	cluster       ClusterID
	epoch         epaxos.Epoch
	nextReplicaID epaxos.ReplicaID // lower IDs were used before; 0 if unknown
	members       []Member         // sorted by replica ID
}

// These errors are returned for a replica of this cluster that is not the member that it says it is.
var (
	// ErrUnknownMember matches all of these errors. The replica may not be a member yet, may have been removed, or may be
	// using the wrong certificate.
	ErrUnknownMember = errors.New("the replica is not a member of this cluster")
	// ErrFormerMember also matches if the replica has been a member before.
	ErrFormerMember = errors.New("the replica was removed")
)

// NewMembers creates a membership. Replica IDs must be unique. Members may only share an address if they also share
// their name, as they do while one replaces the other.
func NewMembers(cluster ClusterID, members []Member) (*Members, error) {
	own := slices.Clone(members)
	slices.SortFunc(own, func(a, b Member) int { return cmp.Compare(a.Replica, b.Replica) })
	for i, a := range own {
		if a.Replica == 0 || a.Addr == "" || a.Name == "" {
			return nil, fmt.Errorf("members: replica %d: the ID, the address and the name are required", a.Replica)
		}
		for _, b := range own[:i] {
			switch {
			case a.Replica == b.Replica:
				return nil, fmt.Errorf("members: replica %d is listed twice", a.Replica)
			case a.Addr == b.Addr && a.Name != b.Name:
				return nil, fmt.Errorf("members: replicas %d and %d have the same address %s", b.Replica, a.Replica, a.Addr)
			}
		}
	}
	return &Members{cluster: cluster, members: own}, nil
}

// WithEpoch returns a copy of the membership with its epoch. All replica IDs below next have been used before, so that
// we can send a removed replica the reason for the rejection. If next is 0, this is unknown.
func (m *Members) WithEpoch(epoch epaxos.Epoch, next epaxos.ReplicaID) *Members {
	return &Members{cluster: m.cluster, epoch: epoch, nextReplicaID: next, members: m.members}
}

// Cluster returns the ID of the cluster.
func (m *Members) Cluster() ClusterID {
	if m == nil {
		return ClusterID{}
	}
	return m.cluster
}

// Epoch returns the epoch, or 0 if it is unknown.
func (m *Members) Epoch() epaxos.Epoch {
	if m == nil {
		return 0
	}
	return m.epoch
}

// All returns the members, sorted by replica ID. The slice must not be modified.
func (m *Members) All() []Member {
	if m == nil {
		return nil
	}
	return m.members
}

// MayBeFormerMember reports whether a replica that is not a member may have been one before.
func (m *Members) MayBeFormerMember(id epaxos.ReplicaID) bool {
	_, found := m.Lookup(id)
	return !found && (m.nextReplicaID == 0 || id < m.nextReplicaID)
}

// Lookup returns the member with a replica ID.
func (m *Members) Lookup(id epaxos.ReplicaID) (Member, bool) {
	all := m.All()
	i, found := slices.BinarySearchFunc(all, id, func(a Member, id epaxos.ReplicaID) int {
		return cmp.Compare(a.Replica, id)
	})
	if !found {
		return Member{}, false
	}
	return all[i], true
}

// Verify returns the member with an ID, if a replica with this certificate may use the ID. If the replica belongs to
// this cluster but may not, the error matches ErrUnknownMember. The signature is not checked here, because the TLS
// configurations of this package already do this.
func (m *Members) Verify(id epaxos.ReplicaID, cert *x509.Certificate) (Member, error) {
	name, err := NameOf(cert)
	switch {
	case err != nil:
		return Member{}, err
	case name.ClusterID() != m.Cluster() || !name.IsReplica():
		return Member{}, fmt.Errorf("%s is not a replica of this cluster", name)
	}
	member, found := m.Lookup(id)
	if !found {
		return Member{}, m.nonMemberError(id)
	}
	if err := member.checkCertificate(name, cert); err != nil {
		return Member{}, err
	}
	return member, nil
}

// unknownMemberError explains why a replica of this cluster is not a member.
type unknownMemberError struct {
	reason         string
	isFormerMember bool
}

func (u unknownMemberError) Error() string { return u.reason }

// Is matches ErrUnknownMember, and also ErrFormerMember if the replica was removed.
func (u unknownMemberError) Is(target error) bool {
	return target == ErrUnknownMember || u.isFormerMember && target == ErrFormerMember
}

// nonMemberError returns the reason why a replica is not a member.
func (m *Members) nonMemberError(id epaxos.ReplicaID) error {
	switch {
	case id < m.nextReplicaID:
		return unknownMemberError{
			fmt.Sprintf("replica %d was removed: it is no longer a member in epoch %d", id, m.epoch), true,
		}
	case m.epoch != 0:
		return unknownMemberError{reason: fmt.Sprintf("replica %d is not a member of epoch %d (yet): "+
			"add it with a membership change", id, m.epoch)}
	default:
		return unknownMemberError{
			reason: fmt.Sprintf("replica %d is not a member (yet): add it with a membership change", id),
		}
	}
}

// checkCertificate returns an error unless the certificate of a replica with this name may act as the member.
func (m Member) checkCertificate(name Name, cert *x509.Certificate) error {
	if name.Replica != m.Name {
		return unknownMemberError{reason: fmt.Sprintf("replica %d is %s, but the certificate belongs to %s: correct the "+
			"certificate or the address", m.Replica, m.Name, name.Replica)}
	}
	if err := CheckNotRevoked(cert, m.NotBefore); err != nil {
		return unknownMemberError{reason: err.Error()}
	}
	return nil
}

// CheckNotRevoked returns an error if a replica's certificate became valid before notBefore, in seconds since 1970.
// This is the result of wire.Members.NotBefore for its name (rule M18).
func CheckNotRevoked(cert *x509.Certificate, notBefore uint64) error {
	if IssuedAt(cert) >= notBefore {
		return nil
	}
	return fmt.Errorf("the certificate was revoked when a member of its name was removed: issue a new one that is valid "+
		"from %s or later", time.Unix(int64(notBefore), 0).UTC().Format(time.RFC3339))
}

// IssuedAt returns when a certificate became valid, in seconds since 1970. It is at least 1.
func IssuedAt(cert *x509.Certificate) uint64 { return uint64(max(cert.NotBefore.Unix(), 1)) }
