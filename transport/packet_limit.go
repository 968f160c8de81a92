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
}

var (
	// longHeaderRate is for the packets of handshakes. It is enough for the 400 per second that admission allows. The
	// burst is half of the queue of quic-go's listener, which all addresses share.
	longHeaderRate = packetRate{interval: time.Second / 4000, burst: 512}
	// smallPacketRate is for the other packets below smallPacketBytes. The burst covers what waits in the socket.
	smallPacketRate = packetRate{interval: time.Second / 125_000, burst: 16 << 10}
)

const smallPacketBytes = 1000

// packetLimiter limits the packets of each source (see sourceOf) that cost much more than their bytes on the link. An
// Initial packet makes quic-go build a connection. Any packet for a full queue or a closed connection makes it allocate
// a new buffer of 1.5 KiB. It is not safe for concurrent use.
type packetLimiter struct {
	seed maphash.Seed
	// For each rate, the time at which its bucket is full again. Sources with the same hash share their buckets.
	sources [4096]struct{ longHeaders, smallPackets time.Duration }
}

// allow reports whether a packet is within the rate of its source, and counts it if so. now must never decrease.
func (l *packetLimiter) allow(now time.Duration, from net.Addr, packet []byte) bool {
	hasLongHeader := packet[0]&longHeaderBit != 0
	if !hasLongHeader && len(packet) >= smallPacketBytes {
		return true
	}
	source := &l.sources[maphash.Comparable(l.seed, sourceOf(from).As16())%uint64(len(l.sources))]
	if hasLongHeader {
		return longHeaderRate.take(now, &source.longHeaders)
	}
	return smallPacketRate.take(now, &source.smallPackets)
}

func (r packetRate) take(now time.Duration, fullAt *time.Duration) bool {
	if *fullAt-now >= time.Duration(r.burst)*r.interval {
		return false
	}
	*fullAt = max(*fullAt, now) + r.interval
	return true
}
