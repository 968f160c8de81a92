package server

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/internal/wire"
)

// Any certificate of a replica can state an unused ID, so these checks are all that protects a replica without a quorum
// (rules M13 and M18).
func TestMayBeNewcomer(t *testing.T) {
	now := time.Now()
	authority, err := identity.NewAuthority("prod", now)
	require.NoError(t, err)
	paris, err := authority.IssueReplica("paris", now)
	require.NoError(t, err)
	issuedAt := uint64(now.Unix())
	for name, test := range map[string]struct {
		stated    wire.Member
		notBefore uint64
		peers     []wire.Member
		want      bool
	}{
		"a later member":           {wire.Member{Replica: 7, Name: "paris"}, 0, nil, true},
		"issued after a removal":   {wire.Member{Replica: 7, Name: "paris"}, issuedAt, nil, true},
		"issued before a removal":  {wire.Member{Replica: 7, Name: "paris"}, issuedAt + 1, nil, false},
		"another name":             {wire.Member{Replica: 7, Name: "rome"}, 0, nil, false},
		"not in its own members":   {wire.Member{Replica: 8, Name: "paris"}, 0, nil, false},
		"the ID of a known member": {wire.Member{Replica: 7, Name: "paris"}, 0, []wire.Member{{Replica: 7, Name: "rome"}}, false},
	} {
		hello := wire.Hello{Replica: 7, Members: &wire.Members{Voters: []wire.Member{test.stated}}}
		own := wire.Members{Revocations: []wire.Revocation{{Name: "paris", NotBefore: test.notBefore}}}
		require.Equal(t, test.want, mayBeMemberOfLaterEpoch(&hello, paris.Certificate(), &own, test.peers), name)
	}
}

// A later member of a removed name needs a newer certificate. The removed replica itself keeps its connections, because
// it may have to finish its epoch (rule M12).
func TestRevocationAppliesToLaterMembersOfTheName(t *testing.T) {
	removed, later := wire.Member{Replica: 3, Name: "paris"}, wire.Member{Replica: 4, Name: "paris"}
	members := wire.Members{
		NextReplica: 5, Voters: []wire.Member{later}, Revocations: []wire.Revocation{{Name: "paris", NotBefore: 200}},
	}
	require.EqualValues(t, 200, peerCertNotBefore(&later, &members, 0))
	require.EqualValues(t, 200, peerCertNotBefore(&wire.Member{Replica: 5, Name: "paris"}, &members, 0))
	require.EqualValues(t, 100, peerCertNotBefore(&removed, &members, 100))
}
