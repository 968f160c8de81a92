package httpgate

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/agent/internal/conns"
)

// endlessConn is a connection that sends one endless line.
type endlessConn struct {
	net.Conn
	closed bool
}

func (*endlessConn) Read(p []byte) (int, error) { return len(p), nil }

func (c *endlessConn) Close() error {
	c.closed = true
	return nil
}

func TestFewConnectionsHaveIncompleteLongHeaders(t *testing.T) {
	listener := &headerLimitedListener{longHeaderConns: conns.NewPool(2)}
	read := func(bytes int64) (*endlessConn, *headerLimitedConn) {
		socket := &endlessConn{}
		c := &headerLimitedConn{Conn: socket, listener: listener, in: bufio.NewReader(socket)}
		_, err := io.CopyN(io.Discard, c, bytes)
		require.NoError(t, err)
		return socket, c
	}
	short, _ := read(shortHeaderBytesMax)
	complete, c := read(3 * shortHeaderBytesMax)
	c.setState(http.StateActive)
	c.releaseHeaders()
	first, c := read(3 * shortHeaderBytesMax)
	c.setState(http.StateActive) // it waits for its body
	second, _ := read(3 * shortHeaderBytesMax)
	read(3 * shortHeaderBytesMax)
	require.Equal(t, []bool{false, false, true, false}, []bool{short.closed, complete.closed, first.closed, second.closed})
}
