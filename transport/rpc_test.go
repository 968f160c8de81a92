package transport

import (
	"context"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/dial"
	"github.com/epaxos/epaxos/internal/identity"
)

// openTestPort opens a port on loopback, and returns a function that sends it RPCs as a user.
func openTestPort(t *testing.T, handle RPCHandler) func(user, request string) (string, error) {
	send := openTestPortForReaders(t, handle)
	return func(user, request string) (string, error) { return send(user, strings.NewReader(request)) }
}

func openTestPortForReaders(t *testing.T, handle RPCHandler) func(user string, request io.Reader) (string, error) {
	authority, err := identity.NewAuthority("test", time.Now())
	require.NoError(t, err)
	own, err := authority.IssueReplica("a", time.Now())
	require.NoError(t, err)
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	require.NoError(t, err)
	port, err := OpenPort(conn, own, handle, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	t.Cleanup(func() {
		require.NoError(t, port.Close())
		require.NoError(t, conn.Close(), "the port must leave the socket open")
	})
	return func(user string, request io.Reader) (string, error) {
		caller, err := authority.IssueClient(user, time.Now())
		if err != nil {
			return "", err
		}
		response, err := SendRPC(context.Background(), caller.ClientConfig(), conn.LocalAddr().String(), request)
		if err != nil {
			return "", err
		}
		return string(response.Body), nil
	}
}

func TestRPCMayBeAnsweredBeforeItsEnd(t *testing.T) {
	send := openTestPort(t, func(c *IncomingRPC) []byte {
		start, _ := io.ReadAll(io.LimitReader(c, 2))
		return append([]byte(c.Caller.Client), start...)
	})
	response, err := send("admin", strings.Repeat("!", 1<<20))
	require.NoError(t, err)
	require.Equal(t, "admin!!", response)
}

func TestRPCNamesTheClockThatRejectsACertificate(t *testing.T) {
	now := time.Now()
	authority, err := identity.NewAuthority("test", now)
	require.NoError(t, err)
	for want, issued := range map[string]struct{ replica, caller time.Time }{
		"by the clock of this machine": {now.Add(24 * time.Hour), now},
		"by the clock of the replica":  {now, now.Add(24 * time.Hour)},
	} {
		own, err := authority.IssueReplica("a", issued.replica)
		require.NoError(t, err)
		caller, err := authority.IssueClient("admin", issued.caller)
		require.NoError(t, err)
		conn := listen(t, "127.0.0.1:0")
		defer conn.Close()
		port, err := OpenPort(conn, own, nil, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		defer port.Close()
		_, err = SendRPC(t.Context(), caller.ClientConfig(), conn.LocalAddr().String(), strings.NewReader(""))
		require.ErrorIs(t, err, dial.ErrCertificateTime)
		require.NotErrorIs(t, err, dial.ErrUntrusted)
		require.ErrorContains(t, err, want)
	}
}

func TestRPCsAreLimited(t *testing.T) {
	arrived, release := make(chan struct{}), make(chan struct{})
	send := openTestPort(t, func(c *IncomingRPC) []byte {
		if c.Caller.Client == "greedy" && c.RemoveDeadline() == nil {
			arrived <- struct{}{}
			<-release
		}
		return []byte("ok")
	})
	var rpcs sync.WaitGroup
	defer rpcs.Wait()
	defer close(release)
	for range rpcsPerNameMax {
		rpcs.Go(func() {
			_, err := send("greedy", "")
			assert.NoError(t, err)
		})
		<-arrived
	}
	_, err := send("greedy", "")
	require.Error(t, err)
	_, err = send("other", "")
	require.NoError(t, err)
}

// The listener waits for its handshakes, so Close must end those that wait for their turn.
func TestPortCloseEndsWaitingHandshakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		authority, err := identity.NewAuthority("test", time.Now())
		require.NoError(t, err)
		credential, err := authority.IssueReplica("a", time.Now())
		require.NoError(t, err)
		network := newFakeNet(oneWayDelay)
		own, remote := network.listen("192.0.2.1:1"), network.listen("192.0.2.2:1")
		port, err := OpenPort(own, credential, nil, slog.New(slog.DiscardHandler))
		require.NoError(t, err)

		// An earlier handshake from the same address has the turn, and keeps it.
		earlier, err := port.quic.ConnContext(t.Context(), &quic.ClientInfo{RemoteAddr: remote.LocalAddr()})
		require.NoError(t, err)
		slot, ok := earlier.Value(slotKey{}).(*handshakeSlot)
		require.True(t, ok)
		slot.source.startSemaphore <- struct{}{}

		dialer := &quic.Transport{Conn: remote}
		defer dialer.Close()
		dialed := make(chan error, 1)
		go func() {
			_, err := dialer.Dial(t.Context(), own.LocalAddr(), credential.ClientConfig(), dialConfig())
			dialed <- err
		}()
		time.Sleep(4 * oneWayDelay)
		require.Empty(t, dialed, "the handshake does not wait")

		began := time.Now()
		require.NoError(t, port.Close())
		require.LessOrEqual(t, time.Since(began), portCloseTimeout) // in virtual time
		require.Error(t, <-dialed)
	})
}
