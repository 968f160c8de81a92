package transport

import (
	"hash/maphash"
	"time"
)

// handshakeBytesMax limits the handshake packets for one connection ID, of which a modified caller can use six. It
// leaves room for the largest chain of certificates that we accept, and for retransmissions.
const handshakeBytesMax = 24 << 10

const (
	handshakeCounterRows = 4
	handshakeCounterBits = 16 // each row has a counter for each value of these bits of a hash
)

type handshakeCounters [handshakeCounterRows][1 << handshakeCounterBits]uint16

// handshakeByteCounter counts the bytes of handshake packets by their destination connection ID. crypto/tls accepts
// 256 KiB of certificates from anybody, and parses them into up to 19 MiB before we can look at them. Since version
// 0.66, quic-go has no lower limit.
//
// It is a count-min sketch (Cormode and Muthukrishnan, 2005), so a flood of other IDs can neither take memory nor reset
// a counter. An ID is only blocked by others if they have filled its counters in all rows. After a flood of 100 Mbit/s,
// this happens to one in a thousand. It is not safe for concurrent use.
type handshakeByteCounter struct {
	seed              maphash.Seed
	current, previous handshakeCounters // bytes since rotatedAt, and in the period before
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
	hash := maphash.Bytes(c.seed, id)
	column := func(row int) uint16 { return uint16(hash >> (row * handshakeCounterBits)) }
	previous, current := handshakeBytesMax, handshakeBytesMax
	for row := range handshakeCounterRows {
		previous, current = min(previous, int(c.previous[row][column(row)])), min(current, int(c.current[row][column(row)]))
	}
	if current += len(datagram); previous+current > handshakeBytesMax {
		return false
	}
	for row := range handshakeCounterRows {
		c.current[row][column(row)] = max(c.current[row][column(row)], uint16(current))
	}
	return true
}
