package framemeter

import (
	"github.com/quic-go/quic-go/qlog"
	"github.com/quic-go/quic-go/qlogwriter"
)

// quic-go queues up to 256 datagrams for each connection, and each takes 1.5 KiB, even if it is tiny or invalid. A
// client can fill the queues of all its connections while they wait for a processor or for their end.
const (
	// ownDatagramsMax is what each connection may have queued. It exceeds the 32 that quic-go keeps until it has their
	// keys, so that the packet which brings these keys has room.
	ownDatagramsMax = 48
	// sharedDatagramsMax limits the further ones of all connections of a ConnGroup.
	sharedDatagramsMax = 2048
)

// queueClosed is the Meter.queued of a connection that has ended.
const queueClosed = -1

// hasQueueRoom reports whether the connection may receive another datagram.
func (m *Meter) hasQueueRoom() bool {
	g := m.group.Load()
	return m.queued.Load() < ownDatagramsMax || g != nil && g.sharedDatagrams.Load() < sharedDatagramsMax
}

// addQueued changes the number of queued datagrams, but not below 0: the first ones arrive before the filter knows the
// connection. A datagram for an ID that quic-go has forgotten counts until the connection ends, but these are rare.
func (m *Meter) addQueued(delta int64) {
	for old := m.queued.Load(); old != queueClosed && old+delta >= 0; old = m.queued.Load() {
		if m.queued.CompareAndSwap(old, old+delta) {
			m.updateShared(old, old+delta)
			return
		}
	}
}

// closeQueue stops counting the datagrams of the connection.
func (m *Meter) closeQueue() { m.updateShared(m.queued.Swap(queueClosed), 0) }

// updateShared passes a change of Meter.queued to the group. Without one, it never exceeds ownDatagramsMax.
func (m *Meter) updateShared(before, after int64) {
	if delta := max(after, ownDatagramsMax) - max(before, ownDatagramsMax); delta != 0 {
		m.group.Load().sharedDatagrams.Add(delta)
	}
}

// isDequeued reports whether an event is the first one for a datagram that has left the queue.
func (m *Meter) isDequeued(event qlogwriter.Event) bool {
	var header qlog.PacketHeader
	var checksum qlog.DatagramPayloadChecksum
	switch e := event.(type) {
	case qlog.PacketReceived:
		header, checksum = e.Header, e.DatagramPayloadChecksum
	case qlog.PacketDropped:
		if isQueueOverflow(&e) {
			return true
		}
		header, checksum = e.Header, e.DatagramPayloadChecksum
	default:
		return false
	}
	// Only a datagram with a long header has a checksum, and can hold several packets. Its sender can make the checksum 0.
	if checksum == 0 {
		return header.PacketType == qlog.PacketType1RTT
	}
	isFirst := checksum != m.lastChecksum
	m.lastChecksum = checksum
	return isFirst
}

// isQueueOverflow reports whether the queue of a connection had no room. The reader of the socket reports this.
func isQueueOverflow(e *qlog.PacketDropped) bool {
	return e.Trigger == qlog.PacketDropDOSPrevention && e.Header.PacketType == ""
}
