package osuser

import (
	"crypto/tls"
	"io"
	"net"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

func listen(t testing.TB, address string) *net.TCPListener {
	l, err := net.Listen("tcp", address)
	if err != nil && address[0] == '[' {
		t.Skip("no IPv6:", err)
	}
	require.NoError(t, err)
	t.Cleanup(func() { l.Close() })
	return l.(*net.TCPListener)
}

// connect returns both ends of a new connection. from may be nil.
func connect(t testing.TB, l *net.TCPListener, from net.Addr) (client *net.TCPConn, server net.Conn) {
	local, _ := from.(*net.TCPAddr)
	client, err := net.DialTCP("tcp", local, l.Addr().(*net.TCPAddr))
	require.NoError(t, err)
	server, err = l.Accept()
	require.NoError(t, err)
	t.Cleanup(func() {
		client.Close()
		server.Close()
	})
	return client, server
}

func newSet(t testing.TB, names ...string) Set {
	s, err := NewSet(names)
	require.NoError(t, err)
	return s
}

func TestOnlyUsersInTheSetAreAllowed(t *testing.T) {
	for _, address := range []string{"127.0.0.1:0", "127.0.0.2:0", "[::1]:0"} {
		t.Run(address, func(t *testing.T) {
			client, server := connect(t, listen(t, address), nil)
			require.NoError(t, client.CloseWrite()) // it still waits for a reply
			require.NoError(t, newSet(t).CheckPeer(server))
			require.NoError(t, newSet(t).CheckPeer(tls.Server(server, nil)))
			require.ErrorContains(t, Set{ids: []uint32{uint32(os.Geteuid() + 1)}}.CheckPeer(server), "is not allowed")
		})
	}
}

func TestConnectionsWithoutAnOwnerAreRefused(t *testing.T) {
	own, l := newSet(t, "root"), listen(t, "127.0.0.1:0")
	client, server := connect(t, l, nil)
	client.Close()
	io.ReadAll(server)
	require.ErrorIs(t, own.CheckPeer(server), errPeerClosedOrRemote)
	require.NoError(t, newSet(t, Everybody).CheckPeer(server))

	client, server = connect(t, l, nil)
	client.SetLinger(0)
	client.Close()
	io.ReadAll(server)
	require.ErrorIs(t, own.CheckPeer(server), errPeerClosedOrRemote)
	next := listen(t, client.LocalAddr().String())
	require.ErrorIs(t, own.CheckPeer(server), errPeerClosedOrRemote, "a listener has the port now")
	next.Close()
	connect(t, l, client.LocalAddr())
	require.ErrorIs(t, own.CheckPeer(server), errPeerClosedOrRemote, "another connection has the port now")

	pipe, _ := net.Pipe()
	require.Error(t, own.CheckPeer(pipe))
}

func TestNamesAndNumbers(t *testing.T) {
	require.Equal(t, []uint32{uint32(os.Geteuid()), 0, 4242}, newSet(t, "root", "4242").ids)
	_, err := NewSet([]string{"no such user"})
	require.ErrorContains(t, err, "no such user")
}

func BenchmarkCheck(b *testing.B) {
	own, l := newSet(b), listen(b, "127.0.0.1:0")
	_, server := connect(b, l, nil)
	check := func(b *testing.B) {
		for b.Loop() {
			require.NoError(b, own.CheckPeer(server))
		}
	}
	b.Run("alone", check)
	for range 8000 {
		connect(b, l, nil)
	}
	b.Run("beside 16,000 sockets", check)
}
