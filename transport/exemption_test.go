package transport

import (
	"testing"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/identity"
)

// startExpectingPeer starts replica 1 of two, and returns it with its entry for replica 2, which is down.
func startExpectingPeer(t *testing.T) (*testCluster, *replica, *peer) {
	cluster := newTestCluster(t, 2)
	one := cluster.startReplica(1, nil)
	p := one.peerTable.Load().peers[2]
	require.Eventually(t, func() bool { return p.guardExemptAddr.Load() != nil }, time.Minute, time.Millisecond)
	require.Equal(t, p.member.Addr, p.guardExemptAddr.Load().String())
	return cluster, one, p
}

func TestConnectionsOfMembersAreExempt(t *testing.T) {
	cluster, one, p := startExpectingPeer(t)
	caller := newRawDialer(t)
	p.exemptNextConnFrom(caller.quic.Conn.LocalAddr())
	for count := 1; count <= 3; count++ {
		caller.dial(cluster, 1, cluster.identities.Replicas[1], identity.PeerProtocol)
		require.Eventually(t, func() bool {
			exempt := 0
			for conn := range one.checkedTrustVersions.Range {
				if isExemptFromGuard(conn.(*quic.Conn)) {
					exempt++
				}
			}
			return exempt == count
		}, time.Minute, time.Millisecond)
	}
}

func TestOthersAtTheAddressOfAMemberAreLimited(t *testing.T) {
	cluster, one, p := startExpectingPeer(t)
	alice, err := cluster.identities.Authority.IssueClient("alice", time.Now())
	require.NoError(t, err)
	outsider, err := cluster.identities.Authority.IssueReplica("outsider", time.Now())
	require.NoError(t, err)
	caller := newRawDialer(t)
	for _, protocol := range []string{identity.RPCProtocol, identity.PeerProtocol, identity.ClientProtocol} {
		credential := outsider
		if protocol == identity.ClientProtocol {
			credential = alice
		}
		p.exemptNextConnFrom(caller.quic.Conn.LocalAddr())
		require.ErrorContains(t, caller.awaitClose(caller.dial(cluster, 1, credential, protocol)), "a member was expected",
			"violation of boundedness: a caller keeps a connection without limits")
		require.Nil(t, p.guardExemptAddr.Load(), "violation of boundedness: an address exempts several connections")
	}
	caller.dial(cluster, 1, alice, identity.ClientProtocol)
	conn, err := one.AcceptClient(t.Context())
	require.NoError(t, err)
	require.False(t, isExemptFromGuard(conn))
}

func TestFurtherDialsExemptNobody(t *testing.T) {
	_, _, p := startExpectingPeer(t)
	p.cancel(nil)
	<-p.lanesEnded
	p.guardExemptAddr.Store(nil)
	_, err := p.dialer.dial()
	require.Error(t, err)
	require.Nil(t, p.guardExemptAddr.Load(), "violation of boundedness: each dial adds an unguarded handshake")
}
