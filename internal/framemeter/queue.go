package framemeter

import (
	"time"

	"github.com/quic-go/quic-go/qlog"
	"github.com/quic-go/quic-go/qlogwriter"
)

// Each datagram in the queue of a connection takes 1.5 KiB, even if it is tiny or invalid. A client can fill the queues
// of all its connections while they wait for a processor or for their end.
const (
	// quicDatagramsMax is the capacity of a queue in quic-go.
	quicDatagramsMax = 256
	// ownDatagramsMax is what each connection may have queued. It exceeds the 32 that quic-go keeps until it has their
	// keys, so that the packet which brings these keys has room.
	ownDatagramsMax = 48
	// sharedDatagramsMax limits the further ones of all connections of a ConnGroup.
	sharedDatagramsMax = 2048
	// staleCountAge is the time after which we assume that a full queue is empty, if it does not move although its
	// connection does not wait in the Meter. The count can be too high, because we cannot tell each datagram from the
	// events for its packets, and quic-go reports none for an ID that it has forgotten. Anybody who has seen the ID can
	// cause this. If the connection has only lacked a processor, it can exceed its limit.
	staleCountAge = time.Second
)

// queueClosed is the Meter.queued of a connection that has ended.
const queueClosed = -1

// hasQueueRoom reports whether the connection may receive another datagram. Only the reader of the socket calls it.
func (m *Meter) hasQueueRoom() bool {
	g := m.group.Load()
	if m.queued.Load() < ownDatagramsMax || g != nil && g.sharedDatagrams.Load() < sharedDatagramsMax {
		return true
	}
	if m.wakeupBytes.Load() == cannotWake {
		return false
	}
	now := int64(time.Since(m.createdAt)) + 1 // never 0
	m.fullSince.CompareAndSwap(0, now)
	if since := m.fullSince.Load(); since == 0 || now-since < int64(staleCountAge) {
		return false
	}
	m.fullSince.Store(0)
	m.addQueued(-quicDatagramsMax)
	return true
}

// addQueued changes the number of queued datagrams, within the capacity of the queue. It could otherwise fall below 0,
// because the first ones arrive before the filter knows the connection.
func (m *Meter) addQueued(delta int64) {
	for before := m.queued.Load(); before != queueClosed; before = m.queued.Load() {
		if after := min(max(before+delta, 0), quicDatagramsMax); m.queued.CompareAndSwap(before, after) {
			m.updateShared(before, after)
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
			return false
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
