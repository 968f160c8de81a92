package transport

import (
	"hash/maphash"
	"time"
)

// handshakeBytesMax limits the handshake packets for one connection ID, of which a modified caller can use six. It
// leaves room for the largest chain of certificates that we accept, and for retransmissions.
const handshakeBytesMax = 24 << 10

const handshakeCounters = 1 << 18

// handshakeByteCounter counts the bytes of handshake packets by their destination connection ID. crypto/tls accepts
// 256 KiB of certificates from anybody, and parses them into up to 19 MiB before we can look at them. Since version
// 0.66, quic-go has no lower limit.
//
// IDs share a fixed number of counters, so a flood of other IDs can neither take memory nor reset a counter. With
// 100 Mbit/s, it fills 5 % of them, whose handshakes must start again. It is not safe for concurrent use.
type handshakeByteCounter struct {
	seed              maphash.Seed
	current, previous [handshakeCounters]uint16 // bytes since rotatedAt, and in the period before
	rotatedAt         time.Time
}

// admit counts a datagram that begins with a long header (RFC 8999), and reports whether its handshake is within the
// limit. Only handshakes use such headers.
func (c *handshakeByteCounter) admit(datagram []byte, now func() time.Time) bool {
	const idOffset = 6 // after the flags, the version and the length of the ID
	if len(datagram) < idOffset || datagram[0]&0x80 == 0 {
		return true
	}
	if now := now(); now.Sub(c.rotatedAt) >= handshakeSlotTimeout {
		c.previous, c.rotatedAt = c.current, now
		clear(c.current[:])
	}
	id := datagram[idOffset:min(idOffset+int(datagram[idOffset-1]), len(datagram))]
	i := maphash.Bytes(c.seed, id) % handshakeCounters
	if int(c.previous[i])+int(c.current[i])+len(datagram) > handshakeBytesMax {
		return false
	}
	c.current[i] += uint16(len(datagram))
	return true
}
