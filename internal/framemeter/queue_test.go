package framemeter

import (
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/qlog"
	"github.com/quic-go/quic-go/qlogwriter"
	"github.com/quic-go/quic-go/testutils/simnet"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/identity"
)

// fillQueue offers as many datagrams as quic-go can queue, and returns how many were admitted.
func fillQueue(filter *PacketFilter, id uint64) (admitted int) {
	for range quicDatagramsMax {
		if filter.Admit(packetTo(id)) {
			admitted++
		}
	}
	return admitted
}

func TestQueuesOfAUserAreLimited(t *testing.T) {
	const conns, otherUser, handshake = 100, 1000, 1001
	filter, group := &PacketFilter{}, NewConnGroup(func() {})
	var meters []*Meter
	total := 0
	for id := range uint64(conns) {
		meters = append(meters, connect(t, filter, group, id))
		admitted := fillQueue(filter, id)
		require.GreaterOrEqual(t, admitted, ownDatagramsMax, "violation of progress: connection %d", id)
		total += admitted
	}
	require.Equal(t, conns*ownDatagramsMax+sharedDatagramsMax, total, "violation of boundedness: the queues of a user")
	connect(t, filter, NewConnGroup(func() {}), otherUser)
	require.Equal(t, quicDatagramsMax, fillQueue(filter, otherUser), "violation of progress: another user")
	meterWith(t, nil, filter).RecordEvent(qlog.PacketSent{Header: qlog.PacketHeader{SrcConnectionID: testConnID(handshake)}})
	require.Equal(t, ownDatagramsMax, fillQueue(filter, handshake), "violation of boundedness: a connection without a user")

	receive(meters[0], 0, 1, 1)
	require.Equal(t, 1, fillQueue(filter, conns-1), "violation of progress: a handled datagram still counts")
	for _, m := range meters {
		require.NoError(t, m.Close())
		m.admit(testPacketBytes) // the reader has found it just before
	}
	require.Zero(t, group.sharedDatagrams.Load(), "violation of progress: closed connections still count")
}

func TestEachDatagramLeavesTheQueueOnce(t *testing.T) {
	received := func(kind qlog.PacketType, checksum qlog.DatagramPayloadChecksum) qlogwriter.Event {
		return qlog.PacketReceived{Header: qlog.PacketHeader{PacketType: kind}, DatagramPayloadChecksum: checksum}
	}
	coalesced := func(checksum qlog.DatagramPayloadChecksum) []qlogwriter.Event {
		invalid := qlog.PacketDropped{Trigger: qlog.PacketDropPayloadDecryptError, DatagramPayloadChecksum: checksum}
		return []qlogwriter.Event{
			invalid, invalid, received(qlog.PacketTypeHandshake, checksum), received(qlog.PacketType1RTT, checksum),
		}
	}
	for name, events := range map[string][]qlogwriter.Event{
		"received":        {received(qlog.PacketType1RTT, 0), qlog.PacketSent{}},
		"invalid":         {qlog.PacketDropped{Header: qlog.PacketHeader{PacketType: qlog.PacketType1RTT}}},
		"no room":         {qlog.PacketDropped{Trigger: qlog.PacketDropDOSPrevention, DatagramPayloadChecksum: 7}, coalesced(7)[0]},
		"too early":       {qlog.PacketBuffered{}, received(qlog.PacketType1RTT, 0)},
		"coalesced":       coalesced(7),
		"forged checksum": coalesced(0),
	} {
		filter := &PacketFilter{}
		m := connect(t, filter, NewConnGroup(func() {}), 1)
		fillQueue(filter, 1)
		for _, e := range events {
			m.RecordEvent(e)
		}
		require.EqualValues(t, quicDatagramsMax-1, m.queued.Load(), "violation of boundedness: %s", name)
	}
}

func TestStaleCountIsForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		filter, group := &PacketFilter{}, NewConnGroup(func() {})
		group.sharedDatagrams.Store(sharedDatagramsMax)
		m := connect(t, filter, group, 1)
		time.Sleep(time.Minute)
		require.Equal(t, ownDatagramsMax, fillQueue(filter, 1))
		m.waitWithoutResets(func() {
			for range 3 {
				require.Zero(t, fillQueue(filter, 1), "violation of boundedness: the connection waits")
				time.Sleep(staleCountAge)
			}
		})
		require.Zero(t, fillQueue(filter, 1), "violation of boundedness: the connection has just run")
		for range 4 { // it waits for the time slices of a busy user
			time.Sleep(staleCountAge / 4)
			m.waitWithoutResets(func() { time.Sleep(time.Millisecond) })
		}
		require.Equal(t, ownDatagramsMax, fillQueue(filter, 1), "violation of progress: the connection stalls")
	})
}

// filteredSocket loses some datagrams, and passes the others through a filter.
type filteredSocket struct {
	net.PacketConn
	filter *PacketFilter
	loss   float64
	ids    sync.Map // the IDs to which the client has sent
}

func (s *filteredSocket) ReadFrom(p []byte) (int, net.Addr, error) {
	for {
		n, from, err := s.PacketConn.ReadFrom(p)
		if id, ok := destinationOf(p[:n]); ok {
			s.ids.Store(id, nil)
		}
		if err != nil || rand.Float64() >= s.loss && s.filter.Admit(p[:n]) {
			return n, from, err
		}
	}
}

// meteredConn is a real connection whose server has a Meter and a filteredSocket.
type meteredConn struct {
	server, client *quic.Conn
	meter          *Meter
	group          *ConnGroup
	socket         *filteredSocket
	stranger       net.PacketConn
}

// newMeteredConn must run in a synctest bubble. Its network reorders datagrams.
func newMeteredConn(t *testing.T, loss float64) *meteredConn {
	authority, err := identity.NewAuthority("test", time.Now())
	require.NoError(t, err)
	credential, err := authority.IssueReplica("n1", time.Now())
	require.NoError(t, err)
	certificate, err := credential.ClientConfig().GetClientCertificate(&tls.CertificateRequestInfo{})
	require.NoError(t, err)
	config := &tls.Config{Certificates: []tls.Certificate{*certificate}, NextProtos: []string{"test"}, InsecureSkipVerify: true}

	network, filter := &simnet.Simnet{Router: &simnet.PerfectRouter{}}, &PacketFilter{}
	newSocket := func(host byte) net.PacketConn {
		socket := network.NewEndpoint(&net.UDPAddr{IP: net.IPv4(10, 0, 0, host), Port: 1}, simnet.NodeBiDiLinkSettings{
			LatencyFunc: func(simnet.Packet) time.Duration { return 30*time.Millisecond + rand.N(10*time.Millisecond) },
		})
		t.Cleanup(func() { socket.Close() })
		return socket
	}
	t.Cleanup(func() { network.Close() })
	c := &meteredConn{
		group: NewConnGroup(func() {}), socket: &filteredSocket{PacketConn: newSocket(1), filter: filter, loss: loss},
		stranger: newSocket(3),
	}
	listening, dialing := &quic.Transport{Conn: c.socket, ConnectionIDLength: ConnIDBytes}, &quic.Transport{Conn: newSocket(2)}
	t.Cleanup(func() { dialing.Close(); listening.Close() })
	listener, err := listening.Listen(config, &quic.Config{HandshakeIdleTimeout: time.Minute, Tracer: Tracer(t.Context(), 0, filter)})
	require.NoError(t, err)
	c.client, err = dialing.Dial(t.Context(), c.socket.LocalAddr(), config, &quic.Config{HandshakeIdleTimeout: time.Minute})
	require.NoError(t, err)
	c.server, err = listener.Accept(t.Context())
	require.NoError(t, err)
	c.meter = Of(c.server)
	c.meter.Join(c.group)
	return c
}

// upload returns when the server has read a stream.
func (c *meteredConn) upload(t *testing.T, bytes int) {
	stream, err := c.client.OpenStream()
	require.NoError(t, err)
	go func() {
		_, err := stream.Write(make([]byte, bytes))
		assert.NoError(t, errors.Join(err, stream.Close()))
	}()
	accepted, err := c.server.AcceptStream(t.Context())
	require.NoError(t, err, "violation of progress: the connection has ended")
	_, err = io.Copy(io.Discard, c.meter.Reader(accepted))
	require.NoError(t, err, "violation of progress: the connection has ended")
}

// sendJunk sends more invalid datagrams than a queue holds to each ID that the client has used.
func (c *meteredConn) sendJunk(t *testing.T, firstByte byte) {
	for key := range c.socket.ids.Range {
		id := key.(quic.ConnectionID)
		for i := range 2 * quicDatagramsMax {
			packet := slices.Concat([]byte{firstByte, 0, 0, 0, 1, byte(id.Len())}, id.Bytes(), make([]byte, 40))
			_, err := c.stranger.WriteTo(binary.BigEndian.AppendUint16(packet, uint16(i)), c.socket.LocalAddr())
			require.NoError(t, err)
			time.Sleep(100 * time.Microsecond)
		}
	}
	time.Sleep(100 * time.Millisecond)
}

const handshakeHeader, retryHeader = 0xe0, 0xf0

// If quic-go reported datagrams in another way, their count would grow until the connection stalls.
func TestQueueCountFollowsQUIC(t *testing.T) {
	for range 10 {
		synctest.Test(t, func(t *testing.T) {
			c := newMeteredConn(t, 0.05)
			c.upload(t, 256<<10)
			time.Sleep(time.Second)
			synctest.Wait()
			require.Less(t, c.meter.queued.Load(), int64(8), "violation of progress") // some arrive after their ID has expired
		})
	}
}

func TestFilterKnowsTheIDThatTheClientHasChosen(t *testing.T) {
	for range 5 { // its length is random
		synctest.Test(t, func(t *testing.T) {
			c := newMeteredConn(t, 0)
			for id := range c.socket.ids.Range {
				m, _ := c.socket.filter.meters.Load(id)
				require.True(t, m == c.meter, "violation of boundedness: the datagrams for %v do not count", id)
			}
		})
	}
}

func TestJunkOfAStrangerDoesNotEndAConnection(t *testing.T) {
	for _, firstByte := range []byte{handshakeHeader, retryHeader} {
		synctest.Test(t, func(t *testing.T) {
			c := newMeteredConn(t, 0)
			c.group.sharedDatagrams.Store(sharedDatagramsMax)
			c.upload(t, 1)
			time.Sleep(5 * time.Second) // quic-go forgets the IDs of the handshake
			c.sendJunk(t, firstByte)
			responses, err := c.server.OpenUniStream()
			require.NoError(t, err)
			go func() { // the connection keeps running, although it receives nothing
				for err := error(nil); err == nil; time.Sleep(100 * time.Millisecond) {
					_, err = responses.Write(make([]byte, 60))
				}
			}()
			defer func() { responses.CancelWrite(0); time.Sleep(time.Second) }()
			c.upload(t, 64<<10)
		})
	}
}
