package clients_test

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/dial/dialtest"
)

// A load balancer sends all packets of one source port to the same replica, even if that is dead.
func TestClientRedialsFromANewPort(t *testing.T) {
	listener, err := quic.ListenAddr("127.0.0.1:0", serverTLS, nil)
	require.NoError(t, err)
	defer listener.Close()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		clients.Dial(ctx, []string{listener.Addr().String()}, clients.WithTLS(clientTLS))
	}()
	ports := map[int]bool{}
	for range 3 {
		conn, err := listener.Accept(ctx)
		require.NoError(t, err)
		ports[conn.RemoteAddr().(*net.UDPAddr).Port] = true
		clientproto.Close(conn, clientproto.CloseStopping, "")
	}
	cancel()
	<-ended
	require.Greater(t, len(ports), 1)
}

func TestClientDialsAllAddressesOfAName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dialtest.SetNames(t, 0, map[string][]string{"replica": {"10.0.0.9", "10.0.0.1"}})
		w, began := newFakeCluster(t, 10*ms), time.Now()
		w.endpoints = []string{"replica:7000"}
		wantConnected(t, w.dial(), 1)
		require.Less(t, time.Since(began), 2*time.Second) // in virtual time
	})
}

func TestDialErrorNamesEachAddressAndItsCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dialtest.SetNames(t, 7*time.Second, map[string][]string{"dead": {"10.0.0.9"}})
		w := newFakeCluster(t)
		w.endpoints = []string{"dead:7000", "typo:7000", "10.0.0.8:7000"}
		_, err := w.tryDial()
		require.ErrorContains(t, err, "connect to dead:7000: 10.0.0.9:7000: no response\n"+
			"connect to typo:7000: look up typo: no such host\nconnect to 10.0.0.8:7000: no response")
	})
}
