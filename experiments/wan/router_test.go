package wan

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRouterCarriesTCPOverALossyLink(t *testing.T) {
	r, err := NewRouter(newEmulator(t))
	if errors.Is(err, ErrNoNamespaces) || errors.Is(err, exec.ErrNotFound) {
		t.Skip(err)
	}
	require.NoError(t, err)
	defer r.Close()
	require.NoError(t, r.SetLinks(Link{Loss: 0.02}))
	addr := netip.AddrPortFrom(r.Addr(1), 7400).String()
	var listener net.Listener
	require.NoError(t, r.Do(1, func() (err error) { listener, err = net.Listen("tcp4", addr); return err }))
	defer listener.Close()
	var sender net.Conn
	require.NoError(t, r.Do(0, func() (err error) { sender, err = net.Dial("tcp4", addr); return err }))
	text := strings.Repeat("text", 25_000)
	go func() {
		_, _ = io.WriteString(sender, text)
		sender.Close()
	}()
	receiver, err := listener.Accept()
	require.NoError(t, err)
	defer receiver.Close()
	received, err := io.ReadAll(receiver)
	require.NoError(t, err)
	require.Equal(t, text, string(received))
	require.Greater(t, r.BytesSent(), uint64(len(text)))
}
