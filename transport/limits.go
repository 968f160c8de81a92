package transport

import "time"

// Limits for strangers, who can begin a handshake without any key. packetRates limits their packets.
const (
	// DefaultHandshakesMax is the default for Config.HandshakesMax.
	DefaultHandshakesMax = 1280
	// HandshakeBytes is about the most that a caller can make a handshake allocate. While one waits, quic-go queues
	// 256 packets for it, even if they are invalid.
	HandshakeBytes = 400 << 10
	// portHandshakesMax applies to a Port. Only a few replicas and administrators have a reason to call it.
	portHandshakesMax = 160

	// handshakeInterval is the least mean time between key exchanges. Each takes about a millisecond of processor time.
	handshakeInterval = 2500 * time.Microsecond
	// handshakeBackoffMax limits the time that awaitKeyExchangeTurn adds to handshakeInterval if the processors are busy.
	// Without a limit, a pause of the whole process would delay the next handshake by as much again.
	handshakeBackoffMax = 100 * time.Millisecond
	// handshakeWaitMax is how long a handshake may wait for one step. Its caller is about to give up by then.
	handshakeWaitMax = handshakeIdleTimeout / 2

	// tlsMessageBytesMax limits the messages for TLS. crypto/tls accepts 256 KiB of certificates from anybody, and parses
	// them into 75 times their size before any callback.
	tlsMessageBytesMax = 20 << 10
	// A handshake is large if its certificates and its signature exceed smallCertificatesBytesMax. We allow only
	// largeHandshakesMax large ones, because their callers can make us parse all of them at the same moment, which takes
	// much memory.
	smallCertificatesBytesMax = 4 << 10
	largeHandshakesMax        = 48
	// cryptoFramesMax limits the frames for TLS, each of which quic-go keeps separately. A handshake needs about 20.
	cryptoFramesMax = 128
	// handshakePacketBytesMax limits the packets of a handshake, including their padding and retransmissions.
	handshakePacketBytesMax = 64 << 10
	// coalescedPacketsMax limits coalesced packets (RFC 9000, section 12.2). A handshake needs three. There is room for
	// 120, and quic-go would parse each of them.
	coalescedPacketsMax = 4
)

// These avoid faults of quic-go 0.67 (docs/internals/upstream.md).
const (
	// connIDBytes is the length of our connection IDs. With the default of 4, a client that keeps retiring IDs gets one of
	// another connection within seconds. It can then make the listener wait forever.
	connIDBytes = 8
	// packetNumberMax is more than an honest caller sends in decades. Each packet can raise the number by 2^31, and
	// quic-go panics when it acknowledges 2^62.
	packetNumberMax = 1 << 50
	// unackedPacketAgeMax limits how long packets may be in flight without any sample of the round trip. At a round trip
	// of about 40 minutes, the pacer divides by zero.
	unackedPacketAgeMax = 5 * time.Minute
	// rttMax limits how late we notice that age. We check it when a packet arrives, and a caller may be silent for about
	// 25 round trips.
	rttMax = 30 * time.Second
)

// Limits of RPCs, which any holder of a certificate can make.
const (
	// rpcsMax limits the RPCs that a replica serves at the same time, and rpcsPerNameMax those of one caller.
	rpcsMax        = 256
	rpcsPerNameMax = 16
	// rpcTimeout ends an RPC, so that it stops counting towards these limits, unless the handler calls RemoveDeadline.
	rpcTimeout = 5 * time.Second
	// rpcResponseBytesMax is the largest response that a caller reads.
	rpcResponseBytesMax = 256 << 10
)

// Limits of receive windows, which the other side can fill before we read.
const (
	// initialWindowBytes is what a caller can make us buffer before Config.AllowWindowIncrease is asked. It does not slow
	// down a new connection: the receive window starts above the congestion window, and grows at least as fast.
	initialWindowBytes = 64 << 10
	// The largest windows carry about 100 MiB/s at a round trip of 80 ms.
	streamWindowBytes = 8 << 20
	connWindowBytes   = 12 << 20
	// extraLaneWindowBytes limits the receive windows of all lanes but the first. It costs no throughput, because such
	// lanes only exist while packet loss keeps the congestion windows far below this size.
	extraLaneWindowBytes = 512 << 10
)

// Limits for each peer.
const (
	// LanesMax limits the connections to one peer, and thereby the resources that one member can use.
	LanesMax = 16
	// HelloBytesMax is the largest size of a hello, which we read before we know that the caller is a member.
	HelloBytesMax = 64 << 10
	// configuredFrameBytesMax limits Config.FrameBytesMax, so that lengths and offsets fit into an int32.
	configuredFrameBytesMax = 1 << 30
	// BarrierBytesMax is the largest body of class Barrier. It is never split, because one lane must wait for all of it.
	BarrierBytesMax = pieceBytesMin

	// These are the limits of the classes that Config.QueueBytes does not apply to. A class accepts bodies until it has
	// reached its limit, so it can exceed it by one body.
	controlQueueBytesMax = 1 << 20
	queryQueueBytes      = 1 << 20
	barrierQueueBytes    = 64 << 10
	bulkQueueBytes       = 12 << 20
	// disconnectedQueueBytesMax is the limit of each class while the peer is not connected. It is never exceeded. It is
	// enough for the bodies that are queued during a handshake, but so small that old bodies do not keep the link busy
	// after an outage.
	disconnectedQueueBytesMax = 128 << 10

	// The receiver must keep each body in memory until its last piece arrives. So the sender begins no further split body
	// while the unfinished ones have shortSplitBytesMax or longSplitBytesMax. Bodies up to shortBodyBytesMax count as
	// short, and have their own limit, so that they never wait for long ones. One user alone cannot reach either limit.
	shortBodyBytesMax  = 512 << 10
	shortSplitBytesMax = 2 << 20
	longSplitBytesMax  = 6 << 20
	// incompleteBodiesMax is far above the number of pieces that the lanes of a correct peer have in flight.
	incompleteBodiesMax = 1024
)

// compressorsMax limits the memory of zstd, which is about 1 MiB for each concurrent call.
const compressorsMax = 4
