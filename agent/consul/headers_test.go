package consul

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/agent/internal/conns"
	"github.com/epaxos/epaxos/internal/timeslice"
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
	listener := &headerLimitedListener{longHeaders: conns.NewPool(2), strangersSlice: timeslice.New(func() {})}
	read := func(bytes int64) (*endlessConn, *headerLimitedConn) {
		socket := &endlessConn{}
		c := &headerLimitedConn{Conn: socket, listener: listener, in: bufio.NewReader(socket)}
		_, err := io.CopyN(io.Discard, c, bytes)
		require.NoError(t, err)
		return socket, c
	}
	short, _ := read(shortHeaderBytes)
	complete, c := read(3 * shortHeaderBytes)
	c.setState(http.StateActive)
	c.releaseHeaders()
	first, c := read(3 * shortHeaderBytes)
	c.setState(http.StateActive) // it waits for its body
	second, _ := read(3 * shortHeaderBytes)
	read(3 * shortHeaderBytes)
	require.Equal(t, []bool{false, false, true, false}, []bool{short.closed, complete.closed, first.closed, second.closed})
}

func TestReadsUseATimeSlice(t *testing.T) {
	yields := 0
	listener := &headerLimitedListener{strangersSlice: timeslice.New(func() { yields++ })}
	c := &headerLimitedConn{listener: listener, in: bufio.NewReader(strings.NewReader(strings.Repeat("1\r\nx\r\n", 1000)))}
	c.setState(http.StateActive)
	_, err := io.Copy(io.Discard, c)
	require.NoError(t, err)
	require.NotZero(t, yields)
}
