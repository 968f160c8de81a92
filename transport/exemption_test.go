package transport

import (
	"testing"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/identity"
)

// startWithQuietPeer starts replica 1, which then does not dial replica 2 again.
func startWithQuietPeer(t *testing.T) (*testCluster, *replica, *peer) {
	cluster := newTestCluster(t, 2)
	one := cluster.startReplica(1, nil)
	p := one.peerTable.Load().peers[2]
	require.Eventually(t, func() bool { return p.expectedAddr.Load() != nil }, time.Minute, time.Millisecond)
	two := cluster.startReplica(2, nil)
	awaitValue(t, one.peerUps, "peer")
	awaitValue(t, two.peerUps, "peer")
	return cluster, one, p
}

func TestConnectionsOfMembersAreExempt(t *testing.T) {
	_, one, p := startWithQuietPeer(t)
	for conn := range one.trustVersions.Range {
		require.True(t, isExempt(conn.(*quic.Conn)))
	}
	require.NotNil(t, p.expectedAddr.Load(), "for the next lane")
}

func TestClientAtTheAddressOfAMemberIsLimited(t *testing.T) {
	cluster, one, p := startWithQuietPeer(t)
	alice, err := cluster.identities.Authority.IssueClient("alice", time.Now())
	require.NoError(t, err)
	caller := newRawDialer(t)
	for _, protocol := range []string{identity.CallProtocol, identity.ClientProtocol} {
		p.expectConnFrom(caller.quic.Conn.LocalAddr())
		require.ErrorContains(t, caller.awaitClose(caller.dial(cluster, 1, alice, protocol)), "a member was expected",
			"violation of isolation: a client keeps a connection without limits")
		require.Nil(t, p.expectedAddr.Load(), "violation of isolation: an address exempts several connections")
	}
	caller.dial(cluster, 1, alice, identity.ClientProtocol)
	conn, err := one.AcceptClient(t.Context())
	require.NoError(t, err)
	require.False(t, isExempt(conn))
}
