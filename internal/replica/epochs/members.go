package epochs

import (
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// The roles that a replica can have, and where the applied state contains the members. They are an ordinary entry, so
// whoever receives a state also receives the members that belong to it.

// Role is the role of a replica in its current epoch.
type Role uint8

const (
	// Joining replicas have no state yet.
	Joining Role = iota + 1
	// Voter replicas propose, vote and execute.
	Voter
	// Learner replicas copy the state of another member and never vote.
	Learner
	// Removed replicas were members of an earlier epoch. They continue to send its decisions to other replicas.
	Removed
)

var roleNames = [...]string{Joining: "joining", Voter: "voter", Learner: "learner", Removed: "removed"}

// String returns the name of the role.
func (r Role) String() string {
	if int(r) < len(roleNames) {
		return roleNames[r]
	}
	return fmt.Sprintf("role(%d)", uint8(r))
}

// MembersKey is the key of the members in the applied state. The first Reconfigure creates it.
const MembersKey = "members"

// StoredMembersKey returns MembersKey as the store sees it.
func StoredMembersKey() []byte { return append([]byte{byte(epaxos.SpaceControl)}, MembersKey...) }

// MembersAt returns the members in a saved state, or those of the first epoch if it does not contain any.
func MembersAt(state storage.Reader, first wire.Members) (wire.Members, error) {
	body, found, err := state.Get(StoredMembersKey())
	if err != nil || !found {
		return first, err
	}
	return wire.DecodeMembers(body)
}
