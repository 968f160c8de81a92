package clients_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/dial/dialtest"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/internal/wire"
)

// splitCluster has the members 1 and 2 in lineage 1, and a replica 3 that calls itself the only member. All three have
// the certificates of real replicas, and are among the endpoints of clients.
type splitCluster struct {
	*fakeCluster
	trust clients.Option
}

func newSplitCluster(t *testing.T, thirdLineage epaxos.LineageID, rtts ...time.Duration) splitCluster {
	w := newFakeClusterWithLineages(t, map[epaxos.ReplicaID]epaxos.LineageID{1: 1, 2: 1, 3: thirdLineage}, rtts...)
	authority, err := identity.NewAuthority("test", time.Now())
	require.NoError(t, err)
	for id, r := range w.replicas {
		credential, err := authority.IssueReplica(fmt.Sprint("site", id), time.Now())
		require.NoError(t, err)
		r.tls.Store(credential.ServerConfig(nil))
		r.gateway.SetMembers(2, w.members()[:2])
		w.endpoints = append(w.endpoints, r.address.String())
	}
	w.replicas[3].gateway.SetMembers(1000, w.members()[2:])
	user, err := authority.IssueClient("user", time.Now())
	require.NoError(t, err)
	return splitCluster{w, clients.WithTLS(user.ClientConfig())}
}

// revoke makes a replica report that the certificates of others are revoked.
func (w splitCluster) revoke(by epaxos.ReplicaID, targets ...int) {
	var all []wire.Revocation
	for _, id := range targets {
		all = append(all, wire.Revocation{Name: fmt.Sprint("site", id), NotBefore: uint64(time.Now().Unix()) + 1})
	}
	w.replicas[by].gateway.SetRevocations(all)
}

func (w splitCluster) removeThird() {
	w.revoke(1, 3)
	w.revoke(2, 3)
}

func TestRemovedReplicaCapturesNoClient(t *testing.T) {
	for name, arrange := range map[string]func(splitCluster){
		"it reports nothing":     func(splitCluster) {},
		"it revokes the members": func(w splitCluster) { w.revoke(3, 1, 2) },
		"a member is down":       func(w splitCluster) { w.replicas[2].socket.setPlugged(false) },
		"it answers last":        func(w splitCluster) { w.revoke(3, 1, 2); w.setRTT(3, time.Second) },
		"one name stands for all": func(w splitCluster) {
			dialtest.SetNames(w.t, 0, map[string][]string{"all": {"10.0.0.3", "10.0.0.1", "10.0.0.2"}})
			w.endpoints = []string{"all:7000"}
		},
	} {
		for _, lineage := range []epaxos.LineageID{1, 2} {
			t.Run(fmt.Sprintf("%s, lineage %d", name, lineage), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					w := newSplitCluster(t, lineage, 100*ms, 300*ms, ms)
					w.removeThird()
					arrange(w)
					c := w.dial(w.trust)
					for range 5 {
						_, err := c.Raw().Do(t.Context(), []byte("write"))
						require.NoError(t, err)
						time.Sleep(time.Second)
					}
					require.Zero(t, w.replicas[3].proposer.requestCount())
				})
			})
		}
	}
}

func TestClientRefusesReplicasThatRevokeEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSplitCluster(t, 2, 100*ms, 100*ms, ms)
		w.removeThird()
		w.revoke(3, 1, 2)
		w.replicas[2].socket.setPlugged(false)
		_, err := w.tryDial(w.trust)
		require.ErrorContains(t, err, "site1 says so of site3: delete the removed replica from the endpoints")
	})
}

func TestClientLeavesARemovedReplicaWhenTheMembersAppear(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSplitCluster(t, 2, 10*ms, 10*ms, ms)
		w.removeThird()
		w.revoke(3, 1, 2)
		for id, lineage := range map[epaxos.ReplicaID]epaxos.LineageID{1: 1, 2: 1, 3: 2} {
			w.replicas[id].proposer.setHandler(newMachineInLineage(lineage).Propose)
			w.replicas[id].socket.setPlugged(id == 3)
		}
		c := w.dial(w.trust)
		_, err := c.Put(t.Context(), "k", nil)
		require.NoError(t, err)
		captured := c.ReadToken()
		w.replicas[1].socket.setPlugged(true)
		w.replicas[2].socket.setPlugged(true)
		time.Sleep(20 * time.Second)
		wantConnected(t, c, 1, 2)
		_, err = c.Put(t.Context(), "k", nil)
		require.NoError(t, err)
		require.NotEqual(t, captured, c.ReadToken(), "session reads would miss the write")
	})
}

func TestNewClientUsesTheLaterLineage(t *testing.T) {
	for _, rtts := range [][]time.Duration{{ms, ms, 20 * ms}, {ms, 300 * ms, 200 * ms}, {100 * ms, 100 * ms, ms}} {
		synctest.Test(t, func(t *testing.T) {
			w := newSplitCluster(t, 2, rtts...)
			wantConnected(t, w.dial(w.trust), 3)
		})
	}
}

func TestDialWaitsLittleForAMinority(t *testing.T) {
	for _, last := range []time.Duration{300 * ms, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			w, began := newSplitCluster(t, 1, ms, 20*ms, last), time.Now()
			w.dial(w.trust)
			require.Less(t, time.Since(began), 150*ms) // in virtual time
		})
	}
}
