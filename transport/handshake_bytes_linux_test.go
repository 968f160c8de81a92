package transport

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"hash/maphash"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/identity"
)

func TestHandshakeBytesAreCountedByConnectionID(t *testing.T) {
	c, now := &handshakeByteCounter{seed: maphash.MakeSeed()}, time.Now()
	admitted := func(header string) (bytes int) {
		datagram := append([]byte(header), make([]byte, 1024-len(header))...)
		for range 100 {
			if c.admit(datagram, func() time.Time { return now }) {
				bytes += len(datagram)
			}
		}
		return bytes
	}
	const long, short = "\xe0\x00\x00\x00\x01\x04abcd", "\x40abcd"
	require.Equal(t, handshakeBytesMax, admitted(long))
	require.Equal(t, 100<<10, admitted(short))
	now = now.Add(handshakeSlotTimeout)
	require.Zero(t, admitted(long), "a handshake may span two periods")
	now = now.Add(handshakeSlotTimeout)
	require.Equal(t, handshakeBytesMax, admitted(long))
}

// With a single counter for each ID, this flood blocked one handshake in 260 for five seconds.
func TestOversizedHandshakesDoNotBlockOthers(t *testing.T) {
	c, now := &handshakeByteCounter{seed: maphash.MakeSeed()}, time.Now()
	admit := func(id, bytes int) bool {
		datagram := binary.BigEndian.AppendUint32([]byte("\xe0\x00\x00\x00\x01\x04"), uint32(id))
		return c.admit(append(datagram, make([]byte, bytes-len(datagram))...), func() time.Time { return now })
	}
	const attackers, others = 1000, 10_000
	for id := range attackers {
		admit(id, handshakeBytesMax)
	}
	blocked := 0
	for id := range others {
		if !admit(attackers+id, 1200) {
			blocked++
		}
	}
	require.LessOrEqual(t, blocked, 2) // we expect 0.0005
}

func TestHugeCertificateIsNeverParsed(t *testing.T) {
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
		return &tls.Certificate{Certificate: [][]byte{make([]byte, 2*handshakeBytesMax)}, PrivateKey: pair.PrivateKey}, nil
	}
	_, err = Call(ctx, config, conn.LocalAddr().String(), strings.NewReader(""))
	require.True(t, sent.Load())
	require.ErrorIs(t, err, errSilent, "the replica has looked at the certificate")
}
