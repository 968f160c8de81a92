package transport

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/dial"
	"github.com/epaxos/epaxos/internal/dial/dialtest"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/verification/longtest"
)

// These tests use real QUIC in virtual time.

const oneWayDelay = 50 * time.Millisecond

// startFake starts a replica on a fake network.
func (tc *testCluster) startFake(network *fakeNet, id epaxos.ReplicaID, change func(*Config)) *replica {
	return tc.startReplica(id, func(c *Config) {
		c.Conn.Close()
		c.Conn = network.listen(tc.identities.Members[id-1].Addr)
		c.HeartbeatInterval = 100 * time.Millisecond
		c.SuspectAfter = time.Second
		if change != nil {
			change(c)
		}
	})
}

func newFakeCluster(t *testing.T, n int) (*testCluster, *fakeNet) {
	var addrs []string
	for i := range n {
		addrs = append(addrs, fmt.Sprintf("127.0.0.1:%d", 40001+i))
	}
	cluster, err := identity.NewCluster(addrs, time.Now())
	require.NoError(t, err)
	return &testCluster{t: t, identities: cluster}, newFakeNet(oneWayDelay)
}

func (r *replica) status(t *testing.T, peer epaxos.ReplicaID) PeerStatus {
	t.Helper()
	for _, s := range r.Peers() {
		if s.Replica == peer {
			return s
		}
	}
	t.Fatalf("replica %d is no peer", peer)
	panic("unreachable")
}

func TestHeartbeatsMeasureTheRoundTrip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 2)
		one := cluster.startFake(network, 1, nil)
		if _, _, known := one.RTT(2); known {
			t.Error("a round trip to a peer that never was is known")
		}
		cluster.startFake(network, 2, nil)
		<-one.peerUps
		time.Sleep(5 * time.Second)
		smoothed, least, known := one.RTT(2)
		if !known || least < 2*oneWayDelay || least > 2*oneWayDelay+time.Millisecond || smoothed < least ||
			smoothed > 2*oneWayDelay+5*time.Millisecond {
			t.Errorf("round trip %v, least %v: want %v", smoothed, least, 2*oneWayDelay)
		}
	})
}

func TestSilenceIsSuspected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 2)
		one, two := cluster.startFake(network, 1, nil), cluster.startFake(network, 2, nil)
		if !one.Suspected(2) || !one.LastHeard(2).IsZero() {
			t.Error("a peer without any frame is not suspected")
		}
		<-one.peerUps
		time.Sleep(time.Minute)
		if one.Suspected(2) || two.Suspected(1) {
			t.Error("an idle peer is suspected")
		}
		network.setDown(cluster.identities.Members[1].Addr, true)
		time.Sleep(500 * time.Millisecond)
		if one.Suspected(2) {
			t.Error("suspected too early")
		}
		time.Sleep(time.Second)
		if !one.Suspected(2) || !two.Suspected(1) {
			t.Error("a silent peer is not suspected")
		}
		if silence := time.Since(one.LastHeard(2)); silence < time.Second || silence > 2*time.Second {
			t.Errorf("last frame %v ago", silence)
		}
		network.setDown(cluster.identities.Members[1].Addr, false)
		time.Sleep(3 * time.Second)
		if one.Suspected(2) || two.Suspected(1) {
			t.Error("a peer that is back is suspected")
		}
		if s := one.status(t, 2); s.Connects != 1 {
			t.Errorf("a short outage took %d connections: the old one should have lasted", s.Connects)
		}
	})
}

// TestALongOutageEndsInANewConnection checks that a new connection is used after an outage that was longer than the
// idle timeout, and that all messages that were queued later are sent.
func TestALongOutageEndsInANewConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 2)
		reasons := make(chan error, 16)
		one := cluster.startFake(network, 1, func(c *Config) {
			c.PeerDown = func(_ epaxos.ReplicaID, err error) { reasons <- err }
		})
		two := cluster.startFake(network, 2, nil)
		<-one.peerUps
		time.Sleep(time.Second)
		if _, _, known := one.RTT(2); !known {
			t.Error("no round trip measured")
		}
		network.setDown(cluster.identities.Members[1].Addr, true)
		reason := <-reasons
		if !errors.Is(reason, dial.ErrNoResponse) {
			t.Errorf("down because: %v", reason)
		}
		one.Send(2, Flow{Class: Small}, []byte("queued during the outage"))
		time.Sleep(3 * time.Minute)
		if _, _, known := one.RTT(2); known {
			t.Error("the round trip to a peer that is down is known")
		}
		network.setDown(cluster.identities.Members[1].Addr, false)
		<-one.peerUps
		if got := <-two.received; got.body != "queued during the outage" {
			t.Errorf("received %+v", got)
		}
	})
}

// TestRestartedPeerIsDialedAtOnce checks that a restarted peer is dialed as soon as it has dialed us. By then, the
// packets of our current handshake are seconds apart.
func TestRestartedPeerIsDialedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 2)
		one := cluster.startFake(network, 1, func(c *Config) { c.Rand = func() float64 { return 0.999 } })
		for range 5 {
			time.Sleep(3*time.Minute + 1234*time.Millisecond)
			two := cluster.startFake(network, 2, nil)
			appeared := time.Now()
			<-one.peerUps
			if took := time.Since(appeared); took > time.Second {
				t.Errorf("connected to a peer only %v after it had appeared", took)
			}
			two.crash()
			<-one.peerDowns
		}
	})
}

// A connection whose congestion window is full only sends probes, which soon are seconds apart. So it would take long
// to get a stateless reset, and the restarted peer would not get our votes meanwhile.
func TestConnToARestartedPeerIsReplacedAtOnce(t *testing.T) {
	longtest.Slow(t)
	for outage := 1100 * time.Millisecond; outage < 5*time.Second; outage += 300 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			cluster, network := newFakeCluster(t, 2)
			one, two := cluster.startFake(network, 1, nil), cluster.startFake(network, 2, nil)
			<-one.peerUps
			time.Sleep(2 * stableConnAge)
			two.crash()
			require.True(t, one.Send(2, Flow{Class: Small}, randomBytes(100<<10)))
			time.Sleep(outage)
			cluster.startFake(network, 2, nil)
			restartedAt := time.Now()
			<-one.peerUps
			require.Less(t, time.Since(restartedAt), 14*oneWayDelay, "violation of progress: after an outage of %v", outage)
			time.Sleep(time.Minute)
			require.EqualValues(t, 2, one.status(t, 2).Connects, "the replicas end each other's connections")
		})
	}
}

// If a dial takes longer than SuspectAfter, each replica suspects the other one when its hello arrives.
func TestDistantReplicasDoNotKeepRedialing(t *testing.T) {
	for _, rtt := range []time.Duration{900 * time.Millisecond, 1100 * time.Millisecond, 1500 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			cluster, network := newFakeCluster(t, 2)
			network.latency = rtt / 2
			ignoreEvents := func(c *Config) { c.PeerUp, c.PeerDown = nil, nil }
			one, two := cluster.startFake(network, 1, ignoreEvents), cluster.startFake(network, 2, ignoreEvents)
			time.Sleep(20 * time.Second)
			two.crash()
			require.True(t, one.Send(2, Flow{Class: Small}, randomBytes(100<<10)))
			time.Sleep(4 * time.Second)
			two = cluster.startFake(network, 2, ignoreEvents)
			time.Sleep(time.Minute)
			require.EqualValues(t, 2, one.status(t, 2).Connects, "violation of progress: with a round trip of %v", rtt)
			require.EqualValues(t, 1, two.status(t, 1).Connects, "violation of progress: with a round trip of %v", rtt)
		})
	}
}

// TestRedialingContinues checks that redialing finds a peer that we can reach but that is unable to reach us.
func TestRedialingContinues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 2)
		one := cluster.startFake(network, 1, nil)
		time.Sleep(3 * time.Minute)
		cluster.identities.Members[0].Addr = "127.0.0.1:1"
		cluster.startFake(network, 2, nil)
		appeared := time.Now()
		<-one.peerUps
		if took := time.Since(appeared); took > dialTimeout+redialDelayMax+time.Second {
			t.Errorf("found a peer only %v after it had appeared", took)
		}
	})
}

func TestPeerIsFoundAtTheLastAddressOfASlowName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dialtest.SetNames(t, dialTimeout+time.Second, map[string][]string{"two": {"127.0.0.9", "127.0.0.1"}})
		cluster, network := newFakeCluster(t, 2)
		first := &cluster.identities.Members[0]
		own := first.Addr
		first.Addr = "127.0.0.1:1" // so that replica 1 cannot learn the address from a connection
		cluster.startFake(network, 2, nil)
		first.Addr, cluster.identities.Members[1].Addr = own, "two:40002"
		awaitValue(t, cluster.startFake(network, 1, nil).peerUps, "connection")
	})
}

// TestRejectedDialsBackOff checks that we don't dial in a tight loop if a peer accepts connections and closes them at
// once.
func TestRejectedDialsBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 2)
		var asked atomic.Int64
		cluster.startFake(network, 1, func(c *Config) { c.Rand = func() float64 { return 0.999 } })
		cluster.startFake(network, 2, func(c *Config) {
			c.Rand = func() float64 { return 0.999 }
			c.CheckHello = func(epaxos.ReplicaID, []byte) error {
				asked.Add(1)
				return errors.New("not today")
			}
		})
		time.Sleep(time.Minute)
		// Both replicas dial about every two seconds, and each dial of replica 2 triggers another one by replica 1.
		if n := asked.Load(); n < 30 || n > 120 {
			t.Errorf("%d hellos rejected in a minute", n)
		}
	})
}

func TestAnIdleConnectionLasts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 3)
		one := cluster.startFake(network, 1, func(c *Config) { c.HeartbeatInterval = time.Second })
		cluster.startFake(network, 2, nil)
		cluster.startFake(network, 3, nil)
		<-one.peerUps
		<-one.peerUps
		time.Sleep(30 * time.Second)
		for _, peer := range []epaxos.ReplicaID{2, 3} {
			if s := one.status(t, peer); !s.Up || s.Connects != 1 || s.Lanes != 1 || s.Suspected {
				t.Errorf("after half an idle minute: %+v", s)
			}
		}
		if len(one.peerDowns) != 0 {
			t.Error("a lane fell while idle")
		}
	})
}
