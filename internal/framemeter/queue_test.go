package framemeter

import (
	"crypto/tls"
	"io"
	"math/rand/v2"
	"net"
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
	for range 256 {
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
	require.Equal(t, 256, fillQueue(filter, otherUser), "violation of progress: another user")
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
		"no room":         {qlog.PacketDropped{Trigger: qlog.PacketDropDOSPrevention}},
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
		require.EqualValues(t, 255, m.queued.Load(), "violation of boundedness: %s", name)
	}
}

// filteredSocket loses one datagram in twenty, and passes the others through a filter.
type filteredSocket struct {
	net.PacketConn
	filter *PacketFilter
	rand   *rand.Rand
}

func (s *filteredSocket) ReadFrom(p []byte) (int, net.Addr, error) {
	for {
		n, from, err := s.PacketConn.ReadFrom(p)
		if err != nil || s.rand.IntN(20) > 0 && s.filter.Admit(p[:n]) {
			return n, from, err
		}
	}
}

// If quic-go reported datagrams in another way, their count would grow until the connection stalls.
func TestQueueCountFollowsQUIC(t *testing.T) {
	for seed := range uint64(20) {
		synctest.Test(t, func(t *testing.T) {
			server, client := connectWithLoss(t, seed)
			meter := Of(server)
			meter.Join(NewConnGroup(func() {}))
			go func() {
				stream, err := client.OpenStream()
				if assert.NoError(t, err) {
					_, err = stream.Write(make([]byte, 256<<10))
					assert.NoError(t, err)
					assert.NoError(t, stream.Close())
				}
			}()
			stream, err := server.AcceptStream(t.Context())
			require.NoError(t, err)
			_, err = io.Copy(io.Discard, meter.Reader(stream))
			require.NoError(t, err)
			time.Sleep(time.Second)
			synctest.Wait()
			require.Zero(t, meter.queued.Load(), "violation of progress: seed %d", seed)
		})
	}
}

// connectWithLoss returns both ends of a connection whose server has a Meter and a filteredSocket. The network
// reorders datagrams.
func connectWithLoss(t *testing.T, seed uint64) (server, client *quic.Conn) {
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
	socket := &filteredSocket{newSocket(1), filter, rand.New(rand.NewPCG(seed, 0))}
	listening, dialing := &quic.Transport{Conn: socket, ConnectionIDLength: ConnIDBytes}, &quic.Transport{Conn: newSocket(2)}
	t.Cleanup(func() { dialing.Close(); listening.Close() })
	listener, err := listening.Listen(config, &quic.Config{Tracer: Tracer(t.Context(), 0, filter)})
	require.NoError(t, err)
	client, err = dialing.Dial(t.Context(), socket.LocalAddr(), config, nil)
	require.NoError(t, err)
	server, err = listener.Accept(t.Context())
	require.NoError(t, err)
	return server, client
}
