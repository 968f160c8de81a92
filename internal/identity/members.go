package identity

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
)

// Member is a voter or learner. It only contains what the transport needs.
type Member struct {
	Replica      epaxos.ReplicaID
	Fingerprint  Fingerprint // hash of the only key that this replica may use
	Incarnation  uint64      // checked by the server when it receives a hello
	Addr         string      // host:port
	FallbackAddr string      // used if the replica is not at Addr; may be empty
}

// Members determines the replica that a key belongs to. It is immutable, so a new one must be created for each
// membership change. A nil *Members has no cluster and no members.
type Members struct {
	cluster       ClusterID
	epoch         epaxos.Epoch
	nextReplicaID epaxos.ReplicaID // lower IDs were used before; 0 if unknown
	members       []Member         // sorted by replica ID
}

// These errors are returned for a certificate of this cluster if its key does not belong to a member.
var (
	// ErrUnknownMember matches all of these errors. The replica may not be a member yet, may have been removed, or may be
	// using the wrong key.
	ErrUnknownMember = errors.New("no member of this cluster has this key")
	// ErrFormerMember also matches if the replica has been a member before.
	ErrFormerMember = errors.New("the replica was removed")
)

// NewMembers creates a membership. Replica IDs, keys and addresses must be unique.
func NewMembers(cluster ClusterID, members []Member) (*Members, error) {
	own := slices.Clone(members)
	slices.SortFunc(own, func(a, b Member) int { return cmp.Compare(a.Replica, b.Replica) })
	for i, a := range own {
		if a.Replica == 0 || a.Addr == "" || a.Fingerprint == (Fingerprint{}) {
			return nil, fmt.Errorf("members: replica %d: the ID, the address and the key fingerprint are required", a.Replica)
		}
		for _, b := range own[:i] {
			switch {
			case a.Replica == b.Replica:
				return nil, fmt.Errorf("members: replica %d is listed twice", a.Replica)
			case a.Fingerprint == b.Fingerprint:
				return nil, fmt.Errorf("members: replicas %d and %d have the same key: issue a new one",
					b.Replica, a.Replica)
			case a.Addr == b.Addr:
				return nil, fmt.Errorf("members: replicas %d and %d have the same address %s", b.Replica, a.Replica, a.Addr)
			}
		}
	}
	return &Members{cluster: cluster, members: own}, nil
}

// InEpoch returns a copy of the membership with its epoch. All replica IDs below next have been used before, so that
// we can send a removed replica the reason for the rejection. If next is 0, this is unknown.
func (m *Members) InEpoch(epoch epaxos.Epoch, next epaxos.ReplicaID) *Members {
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

// MayBeFormer reports whether a replica that is not a member may have been one before.
func (m *Members) MayBeFormer(id epaxos.ReplicaID) bool {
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

// ByFingerprint returns the member with a key.
func (m *Members) ByFingerprint(key Fingerprint) (Member, bool) {
	all := m.All()
	i := slices.IndexFunc(all, func(a Member) bool { return a.Fingerprint == key })
	if i < 0 {
		return Member{}, false
	}
	return all[i], true
}

// Verify returns the member that a certificate belongs to. If it belongs to a replica of this cluster that is not a
// member, ErrUnknownMember is returned. The signature is not checked here, because the TLS configurations of this
// package already do this.
func (m *Members) Verify(cert *x509.Certificate) (Member, error) {
	name, err := replicaName(cert, m.Cluster())
	if err != nil {
		return Member{}, err
	}
	member, found := m.Lookup(name.Replica)
	if !found {
		return Member{}, m.nonMemberError(name.Replica)
	}
	if err := member.checkKey(cert); err != nil {
		return Member{}, err
	}
	return member, nil
}

// unknownMemberError explains why a replica of this cluster is not a member.
type unknownMemberError struct {
	reason string
	former bool
}

func (u unknownMemberError) Error() string { return u.reason }

// Is matches ErrUnknownMember, and also ErrFormerMember if the replica was removed.
func (u unknownMemberError) Is(target error) bool {
	return target == ErrUnknownMember || u.former && target == ErrFormerMember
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

// checkKey returns an error if a certificate with the member's ID doesn't have the member's key.
func (m Member) checkKey(cert *x509.Certificate) error {
	if got := Fingerprint(PublicKeyFingerprint(cert)); got != m.Fingerprint {
		return unknownMemberError{reason: fmt.Sprintf("replica %d uses key %s, but according to the membership it has key %s",
			m.Replica, got, m.Fingerprint)}
	}
	return nil
}

// replicaName returns the name in a certificate. It must belong to a replica of the cluster.
func replicaName(cert *x509.Certificate, cluster ClusterID) (Name, error) {
	name, err := NameOf(cert)
	switch {
	case err != nil:
		return Name{}, err
	case name.Cluster != cluster:
		return Name{}, fmt.Errorf("%s belongs to another cluster: this is %s", name, cluster)
	case !name.IsReplica():
		return Name{}, fmt.Errorf("%s is a client: only replicas may use the protocol %s", name, PeerProtocol)
	}
	return name, nil
}
