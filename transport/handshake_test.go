package transport

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/identity"
)

func TestHugeCertificateStopsItsHandshake(t *testing.T) {
	authority, err := identity.NewAuthority("test", time.Now())
	require.NoError(t, err)
	own, err := authority.IssueReplica("a", time.Now())
	require.NoError(t, err)
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	require.NoError(t, err)
	defer conn.Close()
	port, err := OpenPort(conn, own, nil, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	defer port.Close()

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var sent atomic.Bool
	config := own.ClientConfig()
	config.GetClientCertificate = func(info *tls.CertificateRequestInfo) (*tls.Certificate, error) {
		pair, _ := own.ClientConfig().GetClientCertificate(info)
		sent.Store(true)
		time.AfterFunc(500*time.Millisecond, cancel) // a shorter wait can only make the test pass
		return &tls.Certificate{Certificate: [][]byte{make([]byte, 40<<10)}, PrivateKey: pair.PrivateKey}, nil
	}
	_, err = Call(ctx, config, conn.LocalAddr().String(), strings.NewReader(""))
	require.True(t, sent.Load())
	require.ErrorIs(t, err, errSilent, "the replica has looked at the certificate")
}
