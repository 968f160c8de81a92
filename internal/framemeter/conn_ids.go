package framemeter

import (
	"math"
	"slices"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/qlog"
)

// ConnIDBytes is the length of our connection IDs. With quic-go's default of 4, a client that keeps retiring IDs gets
// one of another connection within seconds. It can then make the listener of quic-go 0.67 wait forever (decision 0061).
const ConnIDBytes = 8

const (
	// connIDsMax limits the IDs that may lead to a connection. An honest client has about six, and retires one after
	// thousands of packets.
	connIDsMax = 128
	// retiredTimeouts is for how many probe timeouts quic-go accepts an ID that the client has retired.
	retiredTimeouts = 3

	never = time.Duration(math.MaxInt64)
)

// connIDs keeps a PacketFilter informed of all IDs with which a packet can reach a connection.
type connIDs struct {
	entries []connIDEntry
	// quic-go's probe timeout without the delay of ACKs, and its highest value since the previous packet.
	timeout, peakTimeout time.Duration
	retiredAt            time.Duration // when the client has last retired an ID
}

type connIDEntry struct {
	id        quic.ConnectionID
	number    uint64        // the sequence number; 0 for all IDs of the handshake, which we never forget
	expiresAt time.Duration // since Meter.createdAt, or never
}

// addConnID makes the filter find the meter by an ID. mu must be held.
func (m *Meter) addConnID(id quic.ConnectionID, number uint64) {
	// The client chooses the first ID, and may use it for another connection once quic-go has forgotten it.
	if previous, _ := m.filter.meters.Swap(id, m); previous != m {
		m.connIDs.entries = append(m.connIDs.entries, connIDEntry{id: id, number: number, expiresAt: never})
	}
}

// addSentConnIDs adds the IDs of which a packet tells the client, and forgets expired ones. quic-go only forgets these
// before it sends, so they still lead to a connection that blocks in the event for a received packet. mu must be held.
func (m *Meter) addSentConnIDs(e *qlog.PacketSent) {
	if e.Header.PacketType != qlog.PacketType1RTT {
		m.addConnID(e.Header.SrcConnectionID, 0)
	}
	for _, frame := range e.Frames {
		if f, ok := frame.Frame.(*qlog.NewConnectionIDFrame); ok {
			m.forgetConnIDs(m.connIDs.retiredAt)
			m.addConnID(f.ConnectionID, f.SequenceNumber)
		}
	}
}

// retireConnID lets an ID expire. mu must be held.
func (m *Meter) retireConnID(number uint64, now time.Duration) {
	m.connIDs.retiredAt = now
	for i, e := range m.connIDs.entries {
		if e.number == number && number != 0 && e.expiresAt == never {
			m.connIDs.entries[i].expiresAt = now + retiredTimeouts*m.connIDs.peakTimeout
		}
	}
}

// forgetConnIDs removes the IDs that have expired at a time. mu must be held.
func (m *Meter) forgetConnIDs(now time.Duration) {
	m.connIDs.entries = slices.DeleteFunc(m.connIDs.entries, func(e connIDEntry) bool {
		if e.expiresAt <= now {
			m.filter.meters.CompareAndDelete(e.id, m)
		}
		return e.expiresAt <= now
	})
}

// noteMetrics follows the probe timeout (RFC 9002, section 6.2.1). It can change several times within a packet.
func (c *connIDs) noteMetrics(e *qlog.MetricsUpdated) {
	c.timeout = e.SmoothedRTT + max(4*e.RTTVariance, time.Millisecond)
	if e.SmoothedRTT == 0 {
		c.timeout = 200 * time.Millisecond // what quic-go assumes without a measurement
	}
	c.peakTimeout = max(c.peakTimeout, c.timeout)
}
