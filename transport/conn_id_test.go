package transport

import (
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/stretchr/testify/require"
)

// idRecorder records the length of the source connection ID in the long headers that it receives (RFC 8999).
type idRecorder struct {
	net.PacketConn
	idBytes atomic.Int64
}

func (r *idRecorder) ReadFrom(p []byte) (int, net.Addr, error) {
	n, from, err := r.PacketConn.ReadFrom(p)
	if err == nil && p[0]&longHeaderBit != 0 {
		r.idBytes.Store(int64(p[6+p[5]]))
	}
	return n, from, err
}

// A client can make us hold a million IDs. They must be long enough that two are unlikely to be equal.
func TestConnectionIDsAreLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 2)
		host := cluster.startFake(network, 1, nil)
		alice, err := cluster.identities.Authority.IssueClient("alice", time.Now())
		require.NoError(t, err)
		socket := &idRecorder{PacketConn: network.listen("192.0.2.1:1")}
		dialer := &quic.Transport{Conn: socket}
		defer dialer.Close()
		_, err = dialer.Dial(t.Context(), host.Addr(), alice.ClientConfig(), dialConfig())
		require.NoError(t, err)
		require.GreaterOrEqual(t, socket.idBytes.Load(), int64(8), "violation of progress: the IDs are too short")
	})
}
