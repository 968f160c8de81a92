package dial_test

import (
	"crypto/tls"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/testutils/simnet"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/dial"
	"github.com/epaxos/epaxos/internal/identity"
)

var (
	replicaAddr = &net.UDPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 7400}
	deadAddr    = &net.UDPAddr{IP: net.ParseIP("2001:db8::1"), Port: 7400}
)

const ownPort = 7400

// firewall is a socket that only receives what allows accepts.
type firewall struct {
	net.PacketConn
	allows func(sourcePort int) bool
}

func (f firewall) ReadFrom(p []byte) (int, net.Addr, error) {
	for {
		if n, from, err := f.PacketConn.ReadFrom(p); err != nil || f.allows(from.(*net.UDPAddr).Port) {
			return n, from, err
		}
	}
}

// newDialer starts a replica at replicaAddr on a simulated network, and returns a dialer that prefers ownPort.
func newDialer(t *testing.T, allows func(sourcePort int) bool) *dial.Dialer {
	cluster, err := identity.NewCluster([]string{replicaAddr.String()}, time.Now())
	require.NoError(t, err)
	user, err := cluster.Authority.IssueClient("user", time.Now())
	require.NoError(t, err)
	network := &simnet.Simnet{Router: &simnet.PerfectRouter{}}
	listen := func(addr *net.UDPAddr) net.PacketConn {
		return network.NewEndpoint(addr, simnet.NodeBiDiLinkSettings{Latency: 10 * time.Millisecond})
	}
	var lastPort atomic.Int32
	lastPort.Store(ownPort - 1)
	d := &dial.Dialer{TLS: user.ClientConfig(), Timeout: 5 * time.Second, OpenSockets: new(sync.WaitGroup)}
	d.Listen = func() (net.PacketConn, error) {
		return listen(&net.UDPAddr{IP: net.IPv4(192, 0, 2, 2), Port: int(lastPort.Add(1))}), nil
	}
	own, _ := d.Listen()
	d.Transport = &quic.Transport{Conn: own}
	replica := &quic.Transport{Conn: firewall{listen(replicaAddr), allows}}
	_, err = replica.Listen(cluster.Replicas[0].ServerConfig(nil), nil)
	require.NoError(t, err)
	t.Cleanup(func() {
		d.OpenSockets.Wait() // the bubble reports a deadlock if a socket outlives its connection
		d.Transport.Close()
		replica.Close()
		network.Close()
	})
	return d
}

// sourcePort dials the replica, and returns the port of the connection.
func sourcePort(t *testing.T, d *dial.Dialer, addrs ...*net.UDPAddr) int {
	conn, err := d.Dial(t.Context(), addrs...)
	require.NoError(t, err)
	defer conn.CloseWithError(0, "")
	return conn.LocalAddr().(*net.UDPAddr).Port
}

func TestAllAddressesAreTried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, began := newDialer(t, func(int) bool { return true }), time.Now()
		require.Equal(t, ownPort, sourcePort(t, d, deadAddr, replicaAddr))
		require.Less(t, time.Since(began), time.Second) // in virtual time
	})
}

func TestErrorNamesEachAddressAndItsCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDialer(t, func(int) bool { return true })
		d.TLS = &tls.Config{NextProtos: d.TLS.NextProtos}
		_, err := d.Dial(t.Context(), deadAddr, replicaAddr)
		require.ErrorContains(t, err, "[2001:db8::1]:7400: no response; 192.0.2.1:7400: a certificate was rejected")
		require.ErrorIs(t, err, dial.ErrUntrusted)
	})
}

func TestNewPortIsUsedIfTheOwnOneLeadsNowhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDialer(t, func(port int) bool { return port != ownPort })
		require.NotEqual(t, ownPort, sourcePort(t, d, replicaAddr))
	})
}

func TestOwnPortIsUsedAfterAnOutage(t *testing.T) {
	for outage := time.Duration(0); outage < 3*time.Second; outage += 300 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			d := newDialer(t, func(int) bool { return time.Since(began) > outage })
			require.Equal(t, ownPort, sourcePort(t, d, replicaAddr), "after %v", outage)
		})
	}
}
