package process

import (
	"context"
	"crypto/tls"
	"encoding/hex"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/quicvarint"

	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/wire"
)

// These are types of frames in RFC 9000.
const (
	paddingFrame       = 0x00
	pingFrame          = 0x01
	ackFrame           = 0x02
	pathChallengeFrame = 0x1a
	pathResponseFrame  = 0x1b
)

// ackOf returns an ACK frame for one packet.
func ackOf(number uint64) []byte { return append(quicvarint.Append([]byte{ackFrame}, number), 0, 0, 0) }

// tappedConn is the socket of a connection. It can drop what quic-go sends, and send packets in its place.
type tappedConn struct {
	net.PacketConn
	remote net.Addr
	muted  atomic.Bool
	connID atomic.Pointer[[connIDBytes]byte]

	quic    *quic.Conn
	out, in packetKeys
	number  uint32
}

func (c *tappedConn) SetReadBuffer(int) error  { return nil }
func (c *tappedConn) SetWriteBuffer(int) error { return nil }

func (c *tappedConn) WriteTo(p []byte, to net.Addr) (int, error) {
	if c.muted.Load() {
		return len(p), nil
	}
	if p[0]&0x80 == 0 {
		c.connID.Store(new([connIDBytes]byte(p[1:])))
	}
	return c.PacketConn.WriteTo(p, to)
}

// Write receives the key log of TLS.
func (c *tappedConn) Write(line []byte) (int, error) {
	switch f := strings.Fields(string(line)); f[0] {
	case "CLIENT_TRAFFIC_SECRET_0":
		c.out = newPacketKeys(orExit(hex.DecodeString(f[2])))
	case "SERVER_TRAFFIC_SECRET_0":
		c.in = newPacketKeys(orExit(hex.DecodeString(f[2])))
	}
	return len(line), nil
}

// dial connects, and waits for the first byte of the replica's hello.
func (c *tappedConn) dial(config *tls.Config) (err error) {
	config = config.Clone()
	config.KeyLogWriter, c.number = c, 1<<20
	transport := &quic.Transport{Conn: c, ConnectionIDLength: connIDBytes}
	c.quic, err = transport.Dial(context.Background(), c.remote, config, &quic.Config{KeepAlivePeriod: time.Second})
	if err != nil {
		return err
	}
	stream, err := c.quic.OpenStream()
	if err != nil {
		return err
	}
	hello := wire.ClientHello{FormatMin: wire.FormatMin, FormatMax: wire.Format}
	stream.Write(clientproto.AppendFrame(nil, func(b []byte) []byte { return wire.AppendClientHello(b, &hello) }))
	_, err = stream.Read(make([]byte, 1))
	return err
}

// newPath continues the connection on another socket, without quic-go.
func (c *tappedConn) newPath(socket net.PacketConn) *tappedConn {
	path := &tappedConn{PacketConn: socket, remote: c.remote, out: c.out, in: c.in, number: c.number}
	path.connID.Store(c.connID.Load())
	return path
}

func (c *tappedConn) sendFrames(frames ...byte) {
	c.number++
	c.PacketConn.WriteTo(c.out.seal(*c.connID.Load(), c.number, frames), c.remote)
}
