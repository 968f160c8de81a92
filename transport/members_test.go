package transport

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/identity"
)

// membersOfEpoch returns the members of an epoch, with the given IDs.
func (tc *testCluster) membersOfEpoch(epoch epaxos.Epoch, ids ...epaxos.ReplicaID) *identity.Members {
	tc.t.Helper()
	var list []identity.Member
	for _, id := range ids {
		list = append(list, tc.identities.Members[id-1])
	}
	members, err := identity.NewMembers(tc.identities.ID, list)
	require.NoError(tc.t, err)
	return members.WithEpoch(epoch, 0)
}

// withMembers returns a change that starts a replica with the given members and records the calls of
// OnRejectedAsNonMember.
func withMembers(members *identity.Members, notMemberErrs chan<- string) func(*Config) {
	return func(c *Config) {
		c.Members = members
		c.OnRejectedAsNonMember = func(by epaxos.ReplicaID, why *PeerError) {
			select {
			case notMemberErrs <- fmt.Sprintf("%d: %d: %s", by, why.Code, why.Reason):
			default:
			}
		}
	}
}

func (r *replica) setMembers(t *testing.T, members *identity.Members) {
	t.Helper()
	require.NoError(t, r.SetMembers(members))
}

func TestSetMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 4)
		notMemberErrs := make(chan string, 1000)
		old := cluster.membersOfEpoch(4, 1, 2, 4)
		one := cluster.startFake(network, 1, withMembers(old, notMemberErrs))
		two := cluster.startFake(network, 2, withMembers(old, notMemberErrs))
		three := cluster.startFake(network, 3, withMembers(cluster.membersOfEpoch(4, 1, 2, 3, 4), notMemberErrs)) // joins and already knows the new members
		four := cluster.startFake(network, 4, withMembers(old, notMemberErrs))
		up := []string{<-one.peerUps, <-one.peerUps}
		slices.Sort(up)
		if want := []string{"2:hello of 2", "4:hello of 4"}; !slices.Equal(up, want) {
			t.Fatalf("up: %v", up)
		}
		// The joining replica must be rejected with a reason, and must continue to dial.
		time.Sleep(10 * time.Second)
		const refusal = "replica 3 is not a member of epoch 4 (yet)"
		if got := <-notMemberErrs; !strings.Contains(got, fmt.Sprintf(": %d: %s", CloseNotMember, refusal)) {
			t.Errorf("a joining replica got %q", got)
		}
		if s := three.status(t, 1); s.Up || !strings.Contains(s.LastError, refusal) {
			t.Errorf("at the joiner: %+v", s)
		}
		if len(three.peerUps) != 0 || one.RefusedCount() < 5 {
			t.Errorf("%d members accepted the joining replica, which was rejected %d times", len(three.peerUps), one.RefusedCount())
		}

		// Replica 3 joins and replica 2 leaves. Replica 4 must not be affected.
		next := cluster.membersOfEpoch(5, 1, 3, 4)
		three.setMembers(t, next)
		one.setMembers(t, next)
		if got := <-one.peerUps; got != "3:hello of 3" {
			t.Fatalf("up: %q", got)
		}
		if got := <-one.peerDowns; got != 2 {
			t.Fatalf("down: %d", got)
		}
		if got := <-three.peerUps; got != "1:hello of 1" {
			t.Fatalf("up at the joiner: %q", got)
		}
		for len(notMemberErrs) > 0 {
			<-notMemberErrs
		}
		time.Sleep(10 * time.Second)
		for range 2 { // one for the dialed connection and one for the accepted one
			if got := <-notMemberErrs; got != fmt.Sprintf("1: %d: replica 2 was removed in epoch 5", CloseRemoved) &&
				!strings.Contains(got, "is not a member of epoch 4") {
				t.Errorf("the removed member got %q", got)
			}
		}
		if s := two.status(t, 1); s.Up || !strings.Contains(s.LastError, "replica 2 was removed in epoch 5") {
			t.Errorf("at the former member: %+v", s)
		}
		if one.Send(2, Flow{Class: Small}, nil) || one.Send(2, Flow{Class: Bulk}, nil) || !one.Send(3, Flow{Class: Small}, nil) || !one.Suspected(2) {
			t.Error("sends follow the old membership")
		}
		if s := one.status(t, 4); !s.Up || s.Connects != 1 {
			t.Errorf("the member that stayed: %+v", s)
		}
		if s := four.status(t, 1); !s.Up || s.Connects != 1 {
			t.Errorf("at the member that stayed: %+v", s)
		}
	})
}

// TestRemovedMembersAreNotified checks that a removed replica is notified at once on its open connections, and rarely
// dials after that.
func TestRemovedMembersAreNotified(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 2)
		notMemberErrs := make(chan string, 1000)
		one := cluster.startFake(network, 1, withMembers(cluster.membersOfEpoch(4, 1, 2), nil))
		two := cluster.startFake(network, 2, withMembers(cluster.membersOfEpoch(4, 1, 2), notMemberErrs))
		<-one.peerUps
		<-two.peerUps
		removed := time.Now()
		one.setMembers(t, cluster.membersOfEpoch(5, 1))
		want := fmt.Sprintf("1: %d: replica 2 was removed in epoch 5", CloseRemoved)
		if got := <-notMemberErrs; got != want || time.Since(removed) > 3*oneWayDelay {
			t.Errorf("got %q after %v", got, time.Since(removed))
		}
		time.Sleep(10 * time.Minute)
		rpcs := 1
		for ; len(notMemberErrs) > 0; rpcs++ {
			if got := <-notMemberErrs; got != want {
				t.Errorf("got %q", got)
			}
		}
		if rpcs < 20 || rpcs > 100 {
			t.Errorf("%d attempts in ten minutes", rpcs)
		}
		// A new process can only find out about the removal from the range of used IDs.
		one.Close()
		time.Sleep(time.Second) // wait for packets in flight
		for len(notMemberErrs) > 0 {
			<-notMemberErrs
		}
		again := cluster.startFake(network, 1, withMembers(cluster.membersOfEpoch(7, 1).WithEpoch(7, 3), nil))
		time.Sleep(2 * time.Minute)
		want = fmt.Sprintf("1: %d: replica 2 was removed: it is no longer a member in epoch 7", CloseRemoved)
		if got := <-notMemberErrs; got != want {
			t.Errorf("got %q", got)
		}
		if again.RefusedCount() == 0 {
			t.Error("no caller was rejected")
		}
	})
}

func TestAQueueEndsWithItsMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 3)
		one := cluster.startFake(network, 1, withMembers(cluster.membersOfEpoch(1, 1, 2, 3), nil)) // the others are not running
		body := make([]byte, 1000)
		for range 100 {
			if !one.Send(2, Flow{Class: Small}, body) || !one.Send(3, Flow{Class: Small}, body) || !one.Send(2, Flow{Class: Bulk}, body) {
				t.Fatal("no room")
			}
		}
		leaving := one.peerTable.Load().peers[2]
		one.setMembers(t, cluster.membersOfEpoch(2, 1, 3))
		if used := leaving.status().QueueBytes; used != 0 {
			t.Errorf("%d bytes wait for a former member", used)
		}
		if leaving.send(Flow{Class: Small}, body) || leaving.send(Flow{Class: Bulk}, body) {
			t.Error("frames can still be queued for a removed member")
		}
		<-leaving.lanesEnded
		if s := one.status(t, 3); s.QueueBytes == 0 {
			t.Errorf("the queue of a member that stayed: %+v", s)
		}
		three := cluster.startFake(network, 3, withMembers(cluster.membersOfEpoch(2, 1, 3), nil))
		for range 100 {
			<-three.received
		}
	})
}

// TestMemberChangesItsAddress checks that a new connection is created if the address of a member changes.
func TestMemberChangesItsAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 2)
		one := cluster.startFake(network, 1, withMembers(cluster.membersOfEpoch(1, 1, 2), nil))
		two := cluster.startFake(network, 2, withMembers(cluster.membersOfEpoch(1, 1, 2), nil))
		<-one.peerUps
		<-two.peerUps
		two.Close()
		<-one.peerDowns
		cluster.identities.Members[1].Addr = "127.0.0.1:40099"
		cluster.identities.Members[1].Incarnation++
		moved := cluster.membersOfEpoch(2, 1, 2)
		before := one.peerTable.Load().peers[2]
		one.setMembers(t, moved)
		two = cluster.startFake(network, 2, withMembers(moved, nil))
		<-one.peerUps
		<-two.peerUps
		one.Send(2, Flow{Class: Small}, []byte("welcome"))
		if got := <-two.received; got.body != "welcome" {
			t.Errorf("received %+v", got)
		}
		after := one.peerTable.Load().peers[2]
		one.setMembers(t, moved) // unchanged, so nothing happens
		if now := one.peerTable.Load().peers[2]; now != after || now == before {
			t.Error("the same membership again made a new peer, or another address none")
		}
		// After a revocation, the certificate must be checked again.
		cluster.identities.Members[1].NotBefore++
		one.setMembers(t, cluster.membersOfEpoch(3, 1, 2))
		if down, up := <-one.peerDowns, <-one.peerUps; down != 2 || up != "2:hello of 2" {
			t.Errorf("down %d, up %q", down, up)
		}
	})
}

// TestWrongAddressDoesNotIsolateAMember checks that a wrong address in the membership does not isolate a member. Its
// peers must also try the address in the configuration and the one that was last used by the member.
// Rule J7: a member that moves must not look as if it had never been heard.
func TestNewAddressKeepsTheLastContact(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 2)
		one := cluster.startFake(network, 1, nil)
		cluster.startFake(network, 2, nil)
		time.Sleep(time.Second)
		moved := slices.Clone(cluster.identities.Members)
		moved[1].Addr = "192.0.2.1:7400"
		members, err := identity.NewMembers(cluster.identities.ID, moved)
		require.NoError(t, err)
		one.setMembers(t, members.WithEpoch(2, 0))
		require.NotZero(t, one.LastHeard(2))
	})
}

func TestWrongAddressDoesNotIsolateAMember(t *testing.T) {
	for name, test := range map[string]struct{ other, want string }{
		"it calls":                     {"", ""},
		"the configuration is correct": {"right", "not a member"}, // it does not dial, but it responds
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster, network := newFakeCluster(t, 2)
				known := cluster.membersOfEpoch(1, 1, 2)
				if test.other != "" {
					known = cluster.membersOfEpoch(1, 2)
				}
				cluster.startFake(network, 2, withMembers(known, nil))
				two := &cluster.identities.Members[1]
				if test.other != "" {
					two.FallbackAddr = two.Addr
				}
				two.Addr = "127.0.0.1:1"
				one := cluster.startFake(network, 1, withMembers(cluster.membersOfEpoch(1, 1, 2), nil))
				time.Sleep(30 * time.Second)
				if s := one.status(t, 2); s.Up != (test.want == "") || !strings.Contains(s.LastError, test.want) {
					t.Errorf("%+v", s)
				}
			})
		})
	}
}

// TestHelloOfAnUnknownReplica checks that OnUnknownCaller is called for a replica that was never a member, since its
// hello may contain a newer membership. It must not be called for a removed replica.
func TestHelloOfAnUnknownReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 3)
		heard := make(chan epaxos.ReplicaID, 100)
		one := cluster.startFake(network, 1, func(c *Config) {
			c.Members = cluster.membersOfEpoch(3, 1).WithEpoch(3, 3)
			c.OnUnknownCaller = func(from epaxos.ReplicaID, _ *x509.Certificate, _ []byte) { heard <- from }
		})
		all := cluster.membersOfEpoch(4, 1, 2, 3)
		cluster.startFake(network, 2, withMembers(all, nil))
		cluster.startFake(network, 3, withMembers(all, nil))
		time.Sleep(5 * time.Second)
		if len(heard) == 0 {
			t.Fatal("no hello was checked")
		}
		for len(heard) > 0 {
			if from := <-heard; from != 3 {
				t.Errorf("the hello of replica %d was checked", from)
			}
		}
		one.setMembers(t, cluster.membersOfEpoch(3, 1, 3).WithEpoch(3, 3))
		if got := <-one.peerUps; got != "3:hello of 3" {
			t.Errorf("up: %q", got)
		}
	})
}

// While one member replaces another, both have the same name and address. Each must only get its own frames.
func TestTwoMembersWithOneNameAndAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 3)
		all := cluster.identities.Members
		all[2].Name, all[2].Addr, cluster.identities.Replicas[2] = all[1].Name, all[1].Addr, cluster.identities.Replicas[1]
		one, three := cluster.startFake(network, 1, nil), cluster.startFake(network, 3, nil)
		one.Send(2, Flow{Class: Small}, []byte("for the old one"))
		one.Send(3, Flow{Class: Small}, []byte("for the new one"))
		three.Send(1, Flow{Class: Small}, []byte("from the new one"))
		time.Sleep(10 * time.Second)
		require.Equal(t, message{1, "for the new one"}, <-three.received)
		require.Equal(t, message{3, "from the new one"}, <-one.received)
		require.Empty(t, three.received)
		require.True(t, one.Suspected(2))
		require.Contains(t, one.status(t, 2).LastError, "but reached replica 3")
		require.EqualValues(t, 1, one.status(t, 3).Connects)
	})
}

// A replica of an old lineage may run at the address of a restored one, with a valid certificate. It must not tell the
// restored replicas that their IDs were removed (rule M19).
func TestAnotherLineageReportsNoRemoval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 2)
		old := cluster.startFake(network, 1, withMembers(cluster.membersOfEpoch(5, 1).WithEpoch(5, 3), nil))
		cluster.identities.Members[0].Incarnation++
		notMemberErrs := make(chan string, 100)
		restored := cluster.startFake(network, 2, withMembers(cluster.membersOfEpoch(1, 1, 2), notMemberErrs))
		time.Sleep(5 * time.Second)
		require.Contains(t, restored.status(t, 1).LastError, "different lineages")
		require.Empty(t, notMemberErrs)
		require.Empty(t, old.peerUps)
	})
}

// The stolen certificate of a removed replica must not act as a later member of the same name (rule M18).
func TestRevokedCertificateIsRefusedInBothDirections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 2)
		cluster.identities.Members[1].NotBefore = uint64(time.Now().Unix()) + 1
		one, thief := cluster.startFake(network, 1, nil), cluster.startFake(network, 2, nil)
		time.Sleep(5 * time.Second)
		require.Contains(t, one.status(t, 2).LastError, "was revoked")
		require.Contains(t, thief.status(t, 1).LastError, "was revoked")
		require.Zero(t, len(one.peerUps)+len(thief.peerUps))
	})
}

func TestInvalidMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 2)
		foreign, _ := newFakeCluster(t, 2)
		one := cluster.startFake(network, 1, withMembers(cluster.membersOfEpoch(3, 1, 2), nil))
		for name, members := range map[string]*identity.Members{
			"none": nil, "of another cluster": foreign.membersOfEpoch(4, 1), "of an epoch that has ended": cluster.membersOfEpoch(2, 1),
		} {
			if err := one.SetMembers(members); err == nil {
				t.Errorf("%s: accepted", name)
			}
		}
		if now := one.Members(); now.Epoch() != 3 || len(now.All()) != 2 {
			t.Errorf("members of epoch %d: %v", now.Epoch(), now.All())
		}
		one.Close()
		if err := one.SetMembers(cluster.membersOfEpoch(4, 1)); err == nil {
			t.Error("a closed host follows")
		}
	})
}

// TestConcurrentMembershipChanges changes the members in several goroutines while all other methods are running, and
// then closes the host. PeerUp and PeerDown must alternate for each member, and no goroutine must be left.
func TestConcurrentMembershipChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 4)
		all := []epaxos.ReplicaID{1, 2, 3, 4}
		var mu sync.Mutex
		up := map[epaxos.ReplicaID]bool{}
		turn := func(peer epaxos.ReplicaID, now bool) {
			mu.Lock()
			defer mu.Unlock()
			if up[peer] == now {
				t.Errorf("peer %d: two consecutive events with up = %t", peer, now)
			}
			up[peer] = now
		}
		one := cluster.startFake(network, 1, func(c *Config) {
			c.PeerUp = func(peer epaxos.ReplicaID, _ []byte) { turn(peer, true) }
			c.PeerDown = func(peer epaxos.ReplicaID, _ error) { turn(peer, false) }
		})
		for _, id := range all[1:] {
			cluster.startFake(network, id, func(c *Config) { c.Receive = func(epaxos.ReplicaID, []byte) {} })
		}
		ctx, cancel := context.WithCancel(context.Background())
		var busy sync.WaitGroup
		loop := func(pause time.Duration, work func(i int)) {
			busy.Go(func() {
				for i := 0; ctx.Err() == nil; i++ {
					work(i)
					time.Sleep(pause)
				}
			})
		}
		moved := *cluster
		identities := *cluster.identities
		moved.identities, identities.Members = &identities, slices.Clone(identities.Members)
		identities.Members[2].Incarnation++
		memberships := []*identity.Members{
			cluster.membersOfEpoch(0, all...), cluster.membersOfEpoch(0, 1, 2), moved.membersOfEpoch(0, 1, 3, 4), cluster.membersOfEpoch(0, 1), moved.membersOfEpoch(0, all...),
		}
		for k := range 3 {
			loop(time.Duration(70+k*110)*time.Millisecond, func(i int) {
				if err := one.SetMembers(memberships[(i*(k+1))%len(memberships)]); err != nil && ctx.Err() == nil {
					t.Errorf("follow: %v", err)
				}
			})
		}
		loop(5*time.Millisecond, func(i int) {
			to := all[i%len(all)]
			one.Send(to, Flow{Class: Small}, []byte("body"))
			one.Send(to, Flow{Class: Bulk}, []byte("bulk"))
			one.Suspected(to)
			one.RTT(to)
			one.Peers()
		})
		time.Sleep(4 * time.Second)
		for _, s := range one.Peers() {
			if s.QueueBytes < 0 {
				t.Errorf("%d bytes wait for replica %d", s.QueueBytes, s.Replica)
			}
		}
		cancel()
		one.Close()
		busy.Wait()
		mu.Lock()
		defer mu.Unlock()
		for peer, still := range up {
			if still {
				t.Errorf("peer %d is up at a closed host", peer)
			}
		}
	})
}

// TestCancelledDial checks that no problem is reported when we stop a dial because the peer is up again.
func TestCancelledDial(t *testing.T) {
	var log bytes.Buffer
	p := &peer{logger: slog.New(slog.NewTextHandler(&log, nil))}
	p.recordFailure(errRestarted, 0)
	reported := log.Len()
	p.recordFailure(fmt.Errorf("dial: %w", translateError(context.Canceled)), 0)
	if reported == 0 || log.Len() != reported || !errors.Is(p.lastErr, errRestarted) {
		t.Errorf("the last error is %v, and the log is:\n%s", p.lastErr, &log)
	}
}
