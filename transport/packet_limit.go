package transport

import (
	"hash/maphash"
	"net"
	"time"
)

// packetRate is a token bucket: one packet per interval, and burst packets at once.
type packetRate struct {
	interval time.Duration
	burst    int
	// burstWhileBehind replaces burst while the reader is behind. Otherwise, each pulse of a flood would fill the socket.
	burstWhileBehind int
}

// packetKind selects a rate. Each kind has its own bucket, so new handshakes do not keep others from finishing.
type packetKind int

const (
	largeHandshakePacket packetKind = iota // it may begin a connection
	smallHandshakePacket
	smallPacket
	packetKindCount

	largePacketBytes = 1200 // the least for an Initial packet (RFC 9000, section 14.1)
)

// packetRates are well above what 400 handshakes per second need, because a lower rate is easier to use up with a
// forged address. The bursts of handshakes fit into the queue of quic-go's listener, which all addresses share.
var packetRates = [packetKindCount]packetRate{
	largeHandshakePacket: {interval: time.Second / 8000, burst: 512, burstWhileBehind: 512},
	smallHandshakePacket: {interval: time.Second / 32_000, burst: 256, burstWhileBehind: 256},
	smallPacket:          {interval: time.Second / 125_000, burst: 16 << 10, burstWhileBehind: 2 << 10},
}

const (
	// overloadDivisor reduces the rates while the reader of the socket is behind. Otherwise, a reader that is slower than
	// a rate would never find an empty bucket, and the kernel would drop the packets of everybody.
	overloadDivisor = 8
	// socketBacklogMax is how long the socket may have waiting datagrams without a break before its reader is behind.
	socketBacklogMax = 10 * time.Millisecond
)

// packetLimiter limits the packets of each IP address that cost much more than their bytes on the link. An
// Initial packet makes quic-go build a connection. Any packet for a full queue or a closed connection makes it allocate
// a new buffer of 1.5 KiB. It is not safe for concurrent use.
type packetLimiter struct {
	seed        maphash.Seed
	bucketClock time.Duration // of the buckets; it is slower while the reader is behind
	// The time of the last read, and for how long all reads have been full.
	readAt, backlog  time.Duration
	wasSocketDrained bool // the last read was not full
	// For each kind, the time at which its bucket is full again. Sources with the same hash share their buckets.
	bucketsFullAt [4096][packetKindCount]time.Duration
}

// advance must be called after each read of the socket. now must never decrease. drained reports whether the read
// returned fewer datagrams than it had room for. Outside Linux, it always does.
func (l *packetLimiter) advance(now time.Duration, drained bool) {
	elapsed := now - l.readAt
	l.backlog += elapsed
	if l.wasSocketDrained {
		l.backlog = 0
	}
	l.readAt, l.wasSocketDrained = now, drained
	if l.isBehind() {
		elapsed /= overloadDivisor
	}
	l.bucketClock += elapsed
}

func (l *packetLimiter) isBehind() bool { return l.backlog > socketBacklogMax }

// allow reports whether a packet is within the rate of its source, and counts it if so.
func (l *packetLimiter) allow(from net.Addr, packet []byte) bool {
	kind := smallPacket
	switch isHandshake, isLarge := packet[0]&longHeaderBit != 0, len(packet) >= largePacketBytes; {
	case isHandshake && isLarge:
		kind = largeHandshakePacket
	case isHandshake:
		kind = smallHandshakePacket
	case isLarge:
		return true
	}
	source := addrPortOf(from).Addr()
	if kind != smallPacket { // votes are small: a client in a member's IPv6 /64 must not share their bucket
		source = sourceOf(from)
	}
	buckets := &l.bucketsFullAt[maphash.Comparable(l.seed, source.As16())%uint64(len(l.bucketsFullAt))]
	rate := packetRates[kind]
	if l.isBehind() {
		rate.burst = rate.burstWhileBehind
	}
	return rate.take(l.bucketClock, &buckets[kind])
}

func (r packetRate) take(now time.Duration, fullAt *time.Duration) bool {
	if *fullAt-now >= time.Duration(r.burst)*r.interval {
		return false
	}
	*fullAt = max(*fullAt, now) + r.interval
	return true
}
