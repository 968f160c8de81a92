package memnet

import (
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDatagramsArriveInOrderUntilTheSocketIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var network Network
		sender, err := network.Listen("127.0.0.1:0")
		require.NoError(t, err)
		address := network.FreeAddr()
		receiver, err := network.Listen(address)
		require.NoError(t, err)
		_, err = network.Listen(address)
		require.ErrorIs(t, err, syscall.EADDRINUSE)

		for _, text := range []string{"first", "second"} {
			_, err = sender.WriteTo([]byte(text), receiver.LocalAddr())
			require.NoError(t, err)
		}
		began, buffer := time.Now(), make([]byte, 10)
		for _, want := range []string{"first", "second"} {
			n, from, err := receiver.ReadFrom(buffer)
			require.NoError(t, err)
			require.Equal(t, want, string(buffer[:n]))
			require.Equal(t, sender.LocalAddr(), from)
		}
		require.Equal(t, latency, time.Since(began))

		require.NoError(t, receiver.Close())
		_, _, err = receiver.ReadFrom(buffer)
		require.ErrorIs(t, err, net.ErrClosed)
		_, err = receiver.WriteTo(buffer, sender.LocalAddr())
		require.ErrorIs(t, err, net.ErrClosed)
		_, err = network.Listen(address)
		require.NoError(t, err)
	})
}

// QUIC stops its reader in this way.
func TestDeadlineEndsAWaitingRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		socket, err := new(Network).Listen("127.0.0.1:0")
		require.NoError(t, err)
		time.AfterFunc(time.Hour, func() { _ = socket.SetReadDeadline(time.Now()) })
		_, _, err = socket.ReadFrom(nil)
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
	})
}
