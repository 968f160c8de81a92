package transport

import (
	"crypto/rand"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/freeport"
	"github.com/epaxos/epaxos/internal/identity"
)

// message is a body that a test replica has received.
type message struct {
	from epaxos.ReplicaID
	body string
}

// replica is a host under test, with the arguments of its callbacks.
type replica struct {
	*Host
	received  chan message
	peerUps   chan string // "<peer>:<hello>"
	peerDowns chan epaxos.ReplicaID
}

// testCluster is a cluster on loopback whose members are started individually by the test.
type testCluster struct {
	t          testing.TB
	identities *identity.Cluster
}

func newTestCluster(t testing.TB, n int) *testCluster {
	t.Helper()
	var addrs []string
	for range n {
		// startReplica binds the same port again. This works because a port that was just released is not given to the next
		// caller that requests any port.
		addr, err := freeport.Addr()
		require.NoError(t, err)
		conn := listen(t, addr)
		addrs = append(addrs, conn.LocalAddr().String())
		defer conn.Close()
	}
	cluster, err := identity.NewCluster(addrs, time.Now())
	require.NoError(t, err)
	return &testCluster{t: t, identities: cluster}
}

func listen(t testing.TB, addr string) net.PacketConn {
	t.Helper()
	conn, err := net.ListenPacket("udp", addr)
	require.NoError(t, err)
	return conn
}

func (tc *testCluster) members() *identity.Members {
	members, err := identity.NewMembers(tc.identities.ID, tc.identities.Members)
	require.NoError(tc.t, err)
	return members
}

// route returns the route of a hello between two replicas.
func (tc *testCluster) route(from, to epaxos.ReplicaID) route {
	return route{from: from, to: to, toIncarnation: tc.identities.Members[to-1].Incarnation}
}

// config returns the configuration of a replica. IDs start with 1. The calls of the callbacks are recorded in r.
func (tc *testCluster) config(id epaxos.ReplicaID, r *replica) Config {
	return Config{
		Self:              id,
		Incarnation:       tc.identities.Members[id-1].Incarnation,
		Credential:        tc.identities.Replicas[id-1],
		Members:           tc.members(),
		ResetKey:          [32]byte{byte(id)},
		HeartbeatInterval: 10 * time.Millisecond,
		SuspectAfter:      200 * time.Millisecond,
		Hello:             func(epaxos.ReplicaID) []byte { return fmt.Appendf(nil, "hello of %d", id) },
		CheckHello:        func(epaxos.ReplicaID, []byte) error { return nil },
		Receive:           func(from epaxos.ReplicaID, body []byte) { r.received <- message{from, string(body)} },
		PeerUp:            func(peer epaxos.ReplicaID, hello []byte) { r.peerUps <- fmt.Sprintf("%d:%s", peer, hello) },
		PeerDown:          func(peer epaxos.ReplicaID, _ error) { r.peerDowns <- peer },
	}
}

// startReplica starts a replica that is closed at the end of the test. change modifies its configuration.
func (tc *testCluster) startReplica(id epaxos.ReplicaID, change func(*Config)) *replica {
	tc.t.Helper()
	r := &replica{
		received:  make(chan message, 1024),
		peerUps:   make(chan string, 64),
		peerDowns: make(chan epaxos.ReplicaID, 64),
	}
	config := tc.config(id, r)
	config.Conn = listen(tc.t, tc.identities.Members[id-1].Addr)
	if change != nil {
		change(&config)
	}
	host, err := NewHost(config)
	require.NoError(tc.t, err)
	r.Host = host
	tc.t.Cleanup(func() { host.Close() })
	return r
}

// randomBytes returns data that does not compress.
func randomBytes(n int) []byte {
	data := make([]byte, n)
	rand.Read(data)
	return data
}

// awaitValue waits for a value. The timeout is only there to end a broken test.
func awaitValue[T any](t testing.TB, from <-chan T, what string) T {
	t.Helper()
	select {
	case v := <-from:
		return v
	case <-time.After(20 * time.Second):
		t.Fatalf("no %s came", what)
		panic("unreachable")
	}
}
