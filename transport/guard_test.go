package transport

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/qlog"
	"github.com/stretchr/testify/require"
)

func packetOf(kind qlog.PacketType, frames ...qlog.Frame) qlog.PacketReceived {
	return qlog.PacketReceived{Header: qlog.PacketHeader{PacketType: kind}, Frames: frames}
}

func TestHandshakesHaveALimitedSize(t *testing.T) {
	crypto := func(offset int64) qlog.Frame { return qlog.Frame{Frame: &qlog.CryptoFrame{Offset: offset, Length: 1}} }
	padded := packetOf(qlog.PacketTypeInitial)
	padded.Raw.Length = handshakePacketBytesMax
	last := packetOf(qlog.PacketTypeInitial, crypto(tlsMessageBytesMax-1))
	many := packetOf(qlog.PacketTypeInitial, slices.Repeat([]qlog.Frame{crypto(1)}, cryptoFramesMax)...)
	for name, packets := range map[string][2]qlog.PacketReceived{
		"padding": {padded, padded},
		"offset":  {last, packetOf(qlog.PacketTypeInitial, crypto(tlsMessageBytesMax))},
		"frames":  {many, last},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, began := withGuard(t.Context(), nil), time.Now()
			g := guardTracer(t.Context())(ctx, false, quic.ConnectionID{}).AddProducer()
			g.RecordEvent(packets[0])
			require.NoError(t, ctx.Err(), "violation of progress: %s", name)
			g.RecordEvent(packets[1])
			require.Error(t, ctx.Err(), "violation of boundedness: %s", name)
			require.Equal(t, name != "offset", time.Since(began) > handshakeIdleTimeout,
				"violation of boundedness: only a flood must be blocked, and this is %s", name)
		})
	}
}

// The listener waits for its handshakes when it is closed.
func TestGuardDoesNotBlockAClosedHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host, closeHost := context.WithCancel(t.Context())
		closeHost()
		began := time.Now()
		guardTracer(host)(withGuard(t.Context(), nil), false, quic.ConnectionID{}).(*connGuard).abortConn(errHandshakeFlood)
		require.Zero(t, time.Since(began))
	})
}

func TestPacketNumbersAreLimited(t *testing.T) {
	g, packet := &connGuard{}, packetOf(qlog.PacketType1RTT)
	for _, packet.Header.PacketNumber = range []qlog.PacketNumber{packetNumberMax, packetNumberMax + 1} {
		require.NoError(t, g.violation)
		g.RecordEvent(packet)
	}
	require.Equal(t, errPacketNumber, g.violation, "violation of progress: the client can go on until quic-go panics")
}

func TestRoundTripIsLimited(t *testing.T) {
	g := &connGuard{}
	g.RecordEvent(qlog.MetricsUpdated{LatestRTT: 2 * rttMax})
	require.Equal(t, errAckTooLate, g.violation, "violation of boundedness: the client may now be silent for long")

	for name, c := range map[string]struct {
		metrics func(step int) qlog.MetricsUpdated
		want    error
	}{
		"idle":         {func(int) qlog.MetricsUpdated { return qlog.MetricsUpdated{} }, nil},
		"now and then": {func(i int) qlog.MetricsUpdated { return qlog.MetricsUpdated{BytesInFlight: i / 8 % 2 * (i % 2)} }, nil},
		"busy": {func(i int) qlog.MetricsUpdated {
			return qlog.MetricsUpdated{BytesInFlight: 1, LatestRTT: time.Duration(i)}
		}, nil},
		"no samples": {func(i int) qlog.MetricsUpdated { return qlog.MetricsUpdated{BytesInFlight: 1 + i%2} }, errAckTooLate},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := &connGuard{}
			for step := range 16 {
				g.RecordEvent(c.metrics(step))
				time.Sleep(unackedPacketAgeMax / 4)
				g.RecordEvent(packetOf(qlog.PacketType1RTT))
			}
			require.Equal(t, c.want, g.violation, "violation of boundedness: %s", name)
		})
	}
}

// A violation can come before the listener has accepted the connection, or after it.
func TestGuardClosesItsConnection(t *testing.T) {
	for _, isArmed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			cluster, network := newFakeCluster(t, 1)
			host := cluster.startFake(network, 1, nil)
			far := dialAsClient(t, cluster, network, host)
			g := far.QlogTrace().(*connGuard)
			synctest.Wait()
			if !isArmed {
				g.conn = nil
			}
			require.Nil(t, g.abortTLS, "violation of boundedness: the listener can forget an open connection")
			g.abortConn(errPacketNumber)
			if !isArmed {
				armGuard(far)
			}
			time.Sleep(time.Second)
			require.ErrorContains(t, context.Cause(far.Context()), errPacketNumber.Error(), "violation of boundedness: it stays open")
		})
	}
}

// With the events of the real quic-go, a quiet connection is not closed for a late acknowledgement.
func TestGuardKeepsAnHonestConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 1)
		far := dialAsClient(t, cluster, network, cluster.startFake(network, 1, nil))
		time.Sleep(3 * unackedPacketAgeMax)
		require.NoError(t, context.Cause(far.Context()), "violation of progress")
	})
}

// dialAsClient returns the host's end of a new connection.
func dialAsClient(t *testing.T, cluster *testCluster, network *fakeNet, host *replica) *quic.Conn {
	alice, err := cluster.identities.Authority.IssueClient("alice", time.Now())
	require.NoError(t, err)
	dialer := &quic.Transport{Conn: network.listen("192.0.2.1:1")}
	t.Cleanup(func() { dialer.Close() })
	_, err = dialer.Dial(t.Context(), host.Addr(), alice.ClientConfig(), dialConfig())
	require.NoError(t, err)
	far, err := host.AcceptClient(t.Context())
	require.NoError(t, err)
	return far
}
