package transport

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/verification/poll"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestReplicasExchangeHellosAndBodies(t *testing.T) {
	cluster := newTestCluster(t, 3)
	one, two, three := cluster.startReplica(1, nil), cluster.startReplica(2, nil), cluster.startReplica(3, nil)
	if got := awaitValue(t, two.peerUps, "peer"); got != "1:hello of 1" && got != "3:hello of 3" {
		t.Fatalf("up: %q", got)
	}
	for range 2 {
		awaitValue(t, one.peerUps, "peer")
	}
	if !one.Send(2, Flow{Class: Small}, []byte("to two")) || !one.Send(3, Flow{Class: Small}, []byte("to three")) {
		t.Fatal("Send dropped a body that fits")
	}
	if got := awaitValue(t, two.received, "body"); got != (message{1, "to two"}) {
		t.Fatalf("replica 2 received %+v", got)
	}
	if got := awaitValue(t, three.received, "body"); got != (message{1, "to three"}) {
		t.Fatalf("replica 3 received %+v", got)
	}
	if one.Send(1, Flow{Class: Small}, nil) || one.Send(4, Flow{Class: Small}, nil) {
		t.Error("sent to itself, or to a stranger")
	}
}

// TestCallbacksMayCallTheHost checks that a callback is allowed to wait for a goroutine that calls the host.
func TestCallbacksMayCallTheHost(t *testing.T) {
	cluster := newTestCluster(t, 2)
	hosts, statuses := make(chan *Host, 1), make(chan PeerStatus, 1)
	one := cluster.startReplica(1, func(c *Config) {
		c.PeerUp = func(epaxos.ReplicaID, []byte) { statuses <- (<-hosts).Peers()[0] }
	})
	hosts <- one.Host
	cluster.startReplica(2, nil)
	if s := awaitValue(t, statuses, "status"); s.Replica != 2 || !s.Up {
		t.Errorf("status %+v", s)
	}
}

func TestBodiesOfAllSizesArrive(t *testing.T) {
	cluster := newTestCluster(t, 2)
	one, two := cluster.startReplica(1, nil), cluster.startReplica(2, nil)
	awaitValue(t, one.peerUps, "peer")
	for _, class := range []Class{Control, Small, Large, Bulk} {
		for _, size := range []int{0, 1, pieceBytesMin * 3 / 2, pieceBytesMin*3/2 + 1, pieceBytesMax * 3 / 2, 3 << 20} {
			body := randomBytes(size)
			require.True(t, one.Send(2, Flow{Class: class}, body))
			if got := awaitValue(t, two.received, "body").body; got != string(body) {
				t.Fatalf("class %d: sent %d bytes, and received %d others", class, size, len(got))
			}
		}
	}
	if one.Send(2, Flow{Class: Bulk}, make([]byte, DefaultFrameBytesMax+1)) || one.Send(2, Flow{Class: Barrier}, make([]byte, BarrierBytesMax+1)) {
		t.Error("took what can never be sent")
	}
	if s := one.status(t, 2); s.FramesSent != 24 || s.FramesDropped != 2 || s.QueueBytes != 0 {
		t.Errorf("status %+v", s)
	}
}

// crash stops a host without notifying its peers, as if the process had been killed.
func (r *replica) crash() {
	r.config.Conn.Close()
	r.Close()
}

func TestARestartIsNoticedByAStatelessReset(t *testing.T) {
	cluster := newTestCluster(t, 2)
	reasons := make(chan error, 16)
	one := cluster.startReplica(1, func(c *Config) {
		c.PeerDown = func(_ epaxos.ReplicaID, err error) { reasons <- err }
	})
	two := cluster.startReplica(2, nil)
	awaitValue(t, one.peerUps, "peer")
	two.crash()
	two = cluster.startReplica(2, nil)
	// Replica 2 dials as well. However, replica 1's own connection can only be ended before the idle timeout by a
	// stateless reset, which must be triggered by a heartbeat, because nothing else is being sent.
	if reason := awaitValue(t, reasons, "end of the old connection"); !errors.Is(reason, errRestarted) {
		t.Errorf("down because: %v", reason)
	}
	awaitValue(t, one.peerUps, "peer")
	one.Send(2, Flow{Class: Small}, []byte("welcome back"))
	if got := awaitValue(t, two.received, "body"); got.body != "welcome back" {
		t.Errorf("received %+v", got)
	}
}

func TestQueueOfACrashedPeerIsBounded(t *testing.T) {
	const queueBytes, bodyBytes = disconnectedQueueBytesMax, 1000
	cluster := newTestCluster(t, 2)
	one := cluster.startReplica(1, nil)
	sent := 0
	for one.Send(2, Flow{Class: Small}, fmt.Appendf(nil, "%0*d", bodyBytes, sent)) {
		sent++
	}
	if want := queueBytes / (bodyBytes + entryOverheadBytes); sent != want {
		t.Fatalf("%d bodies fitted, want %d", sent, want)
	}
	if s := one.status(t, 2); s.QueueBytes > queueBytes || s.FramesDropped != 1 || s.Up || !s.Suspected {
		t.Errorf("status %+v", s)
	}
	two := cluster.startReplica(2, nil)
	for range sent {
		awaitValue(t, two.received, "body")
	}
	if !one.Send(2, Flow{Class: Small}, []byte("room again")) {
		t.Error("a drained queue is still full")
	}
}

func TestSlowPeerOnlyDelaysItself(t *testing.T) {
	cluster := newTestCluster(t, 3)
	gate := make(chan struct{})
	slow := make(chan int, 1<<16)
	one := cluster.startReplica(1, func(c *Config) { c.QueueBytes = 256 << 10 })
	cluster.startReplica(2, func(c *Config) {
		c.Receive = func(_ epaxos.ReplicaID, body []byte) {
			<-gate
			slow <- len(body)
		}
	})
	three := cluster.startReplica(3, nil)
	awaitValue(t, one.peerUps, "peer")
	awaitValue(t, one.peerUps, "peer")
	// The queue, the buffers of both sides and QUIC's windows fill up. They are full when Send keeps returning false.
	sent, refused := 0, 0
	for refused < 200 {
		if one.Send(2, Flow{Class: Small}, make([]byte, 16<<10)) {
			sent, refused = sent+1, 0
		} else {
			refused++
			time.Sleep(time.Millisecond)
		}
	}
	one.Send(3, Flow{Class: Small}, []byte("unhindered"))
	if got := awaitValue(t, three.received, "body"); got.body != "unhindered" {
		t.Errorf("received %+v", got)
	}
	if one.Suspected(2) {
		t.Error("a slow peer is suspected although it responds")
	}
	close(gate)
	for range sent {
		if got := awaitValue(t, slow, "body"); got != 16<<10 {
			t.Fatalf("a body of %d bytes", got)
		}
	}
}

func TestCloseNotifiesThePeer(t *testing.T) {
	cluster := newTestCluster(t, 2)
	reasons := make(chan error, 16)
	one := cluster.startReplica(1, func(c *Config) {
		c.PeerDown = func(_ epaxos.ReplicaID, err error) { reasons <- err }
	})
	two := cluster.startReplica(2, nil)
	awaitValue(t, one.peerUps, "peer")
	awaitValue(t, two.peerUps, "peer")
	require.NoError(t, two.Close())
	var closed *PeerError
	if reason := awaitValue(t, reasons, "end"); !errors.As(reason, &closed) || closed.Code != CloseShutdown {
		t.Errorf("down because: %v", reason)
	}
	if err := two.Close(); err != nil {
		t.Errorf("closed twice: %v", err)
	}
	if _, err := two.AcceptClient(context.Background()); !errors.Is(err, errClosed) {
		t.Errorf("accepting on a closed host: %v", err)
	}
}

func TestRejectedHelloReportsTheReason(t *testing.T) {
	for _, refuser := range []epaxos.ReplicaID{1, 2} {
		t.Run(fmt.Sprintf("by replica %d", refuser), func(t *testing.T) {
			cluster := newTestCluster(t, 2)
			start := func(id epaxos.ReplicaID) *replica {
				return cluster.startReplica(id, func(c *Config) {
					if id == refuser {
						c.CheckHello = func(epaxos.ReplicaID, []byte) error {
							return errors.New("incarnation 7, the membership says 8")
						}
					}
				})
			}
			one, two := start(1), start(2)
			awaitError(t, one, 2, "incarnation 7, the membership says 8")
			awaitError(t, two, 1, "incarnation 7, the membership says 8")
			if len(one.peerUps)+len(two.peerUps) != 0 {
				t.Error("a peer is up although a hello was rejected")
			}
		})
	}
}

// TestStoppingReplicaNotifiesItsPeers checks that a replica that is being stopped, and thus has no hello, isn't
// reported as malformed by its peers.
func TestStoppingReplicaNotifiesItsPeers(t *testing.T) {
	cluster := newTestCluster(t, 2)
	one := cluster.startReplica(1, func(c *Config) {
		c.Hello = func(epaxos.ReplicaID) []byte { return nil }
	})
	two := cluster.startReplica(2, func(c *Config) {
		c.CheckHello = func(_ epaxos.ReplicaID, hello []byte) error {
			t.Errorf("a replica without a hello sent %q", hello)
			return nil
		}
	})
	awaitError(t, one, 2, "this replica is stopping")
	awaitError(t, two, 1, "shutting down: \"this replica is stopping\"")
	if len(one.peerUps)+len(two.peerUps) != 0 {
		t.Error("a peer came up although there was no hello")
	}
}

// awaitError waits until the last error for a peer contains text.
func awaitError(t *testing.T, r *replica, peer epaxos.ReplicaID, text string) {
	t.Helper()
	poll.Until(t, fmt.Sprintf("the error %q about replica %d", text, peer), func() (string, bool) {
		last := r.status(t, peer).LastError
		return last, strings.Contains(last, text)
	})
}

func TestAWrongCertificateIsRefusedOnBothSides(t *testing.T) {
	cluster := newTestCluster(t, 3)
	one, three := cluster.startReplica(1, nil), cluster.startReplica(3, nil)
	// The impostor has the certificate of replica 3, and poses as replica 2.
	impostor := cluster.startReplica(2, func(c *Config) {
		cluster.identities.Members[1].Name = "n3"
		c.Credential, c.Members = cluster.identities.Replicas[2], cluster.members()
	})
	awaitError(t, one, 2, "replica 2 is n2, but the certificate belongs to n3")
	awaitError(t, impostor, 1, "not a member: \"replica 2 is n2")
	poll.Until(t, "a refusal to be counted", func() (uint64, bool) {
		refused := one.RefusedCount()
		return refused, refused > 0
	})
	awaitNoHandshakes(t, one)
	awaitValue(t, one.peerUps, "peer")
	one.Send(3, Flow{Class: Small}, []byte("business as usual"))
	if got := awaitValue(t, three.received, "body"); got.body != "business as usual" {
		t.Errorf("received %+v", got)
	}
}

func TestAHostNeedsItsOwnCertificate(t *testing.T) {
	cluster := newTestCluster(t, 2)
	for name, change := range map[string]func(*Config){
		"another's certificate": func(c *Config) { c.Credential = cluster.identities.Replicas[1] },
		"no socket":             func(c *Config) { c.Conn = nil },
		"no callbacks":          func(c *Config) { c.Receive = nil },
		"early suspicion":       func(c *Config) { c.SuspectAfter = c.HeartbeatInterval / 2 },
		"a frame above 1 GiB":   func(c *Config) { c.FrameBytesMax = configuredFrameBytesMax + 1 },
	} {
		config := cluster.config(1, &replica{})
		config.Conn = listen(t, "127.0.0.1:0")
		socket := config.Conn
		change(&config)
		if host, err := NewHost(config); err == nil {
			host.Close()
			t.Errorf("%s: accepted", name)
		}
		socket.Close()
	}
}

func TestReplicasConnectAcrossAnEmulatedNetwork(t *testing.T) {
	em, err := wan.New(wan.Profile{Sites: []string{"A", "B"}, RTT: [][]float64{{0, 30}, {30, 0}}}, 1)
	require.NoError(t, err)
	cluster := newTestCluster(t, 2)
	at := func(id epaxos.ReplicaID) func(*Config) {
		return func(c *Config) {
			c.Conn.Close()
			c.Conn, err = em.Listen(int(id)-1, "udp", cluster.identities.Members[id-1].Addr)
			require.NoError(t, err)
		}
	}
	one, two := cluster.startReplica(1, at(1)), cluster.startReplica(2, at(2))
	awaitValue(t, one.peerUps, "peer")
	one.Send(2, Flow{Class: Small}, []byte("from afar"))
	if got := awaitValue(t, two.received, "body"); got.body != "from afar" {
		t.Errorf("received %+v", got)
	}
	least := poll.Until(t, "a measured round trip", func() (time.Duration, bool) {
		_, least, known := one.RTT(2)
		return least, known
	})
	if least < 30*time.Millisecond {
		t.Errorf("round trip of %v over 30 ms", least)
	}
}
