package framemeter

import (
	"sync"
	"sync/atomic"

	"github.com/quic-go/quic-go"

	"github.com/epaxos/epaxos/internal/timeslice"
)

// A Meter only sees a packet after quic-go has handled it. So thousands of idle connections could each take the time
// for one expensive packet at once, while the socket overflows. A PacketFilter prevents this with two limits for a
// ConnGroup.
const (
	// wakeupBytesMax limits the packets whose connections still wait for a processor, where only the largest one of each
	// counts. This is about 430 full packets, which take 0.1 s with the most frames.
	wakeupBytesMax = 512 << 10
	// backlogMax limits the time slices for which connections wait. Without expensive frames, the most connections that
	// a user can have cause half as many.
	backlogMax = 32
)

// ConnGroup holds what the connections of a user share. It is safe for concurrent use.
type ConnGroup struct {
	timeSlice       *timeslice.Slice
	wakeupBytes     atomic.Int64 // the sum of the positive Meter.wakeupBytes
	sharedDatagrams atomic.Int64 // the sum of Meter.queued above ownDatagramsMax
}

// NewConnGroup returns a group without connections. After each time slice, they wait until yield returns.
func NewConnGroup(yield func()) *ConnGroup { return &ConnGroup{timeSlice: timeslice.New(yield)} }

// PacketFilter tells the reader of a socket which packets it must drop. The zero value is ready for use. Only the
// reader may call its methods, while the meters of all connections change it.
//
// Its methods take no mutex, because the reader would wait for it behind thousands of connections, while the kernel
// drops the packets of all users.
type PacketFilter struct {
	resets blockedResets
	meters sync.Map // from each quic.ConnectionID of a connection to its *Meter
}

// BlocksReset reports whether the stateless resets with a token must be dropped.
func (f *PacketFilter) BlocksReset(token ResetToken) bool { return f.resets.contains(token) }

// Admit reports whether a packet may go to quic-go, and counts it for its connection if so.
func (f *PacketFilter) Admit(packet []byte) bool {
	id, ok := destinationOf(packet)
	if !ok {
		return true
	}
	m, found := f.meters.Load(id)
	return !found || m.(*Meter).admit(int64(len(packet)))
}

// destinationOf returns false if a packet has no valid ID. The one in a long header may have another length than ours,
// because the client chooses the first ID of a connection.
func destinationOf(packet []byte) (id quic.ConnectionID, ok bool) {
	const longHeaderBit, lengthOffset, lengthMax = 0x80, 5, 20 // RFC 9000, section 17.2
	if len(packet) <= lengthOffset {
		return id, false
	}
	rest, length := packet[1:], ConnIDBytes
	if packet[0]&longHeaderBit != 0 {
		rest, length = packet[lengthOffset+1:], int(packet[lengthOffset])
	}
	if length > min(len(rest), lengthMax) {
		return id, false
	}
	return quic.ConnectionIDFromBytes(rest[:length]), true
}

// cannotWake is the Meter.wakeupBytes of a connection that waits in the Meter or has ended.
const cannotWake = -1

// admit reports whether the connection may receive a datagram, and counts it if so.
func (m *Meter) admit(bytes int64) bool {
	ok := m.hasQueueRoom() && m.admitWakeup(bytes)
	if ok {
		m.addQueued(1)
	}
	return ok
}

// admitWakeup counts the largest packet that the connection has received since it last ran. The first one is not
// enough, because a tiny one could precede it.
func (m *Meter) admitWakeup(bytes int64) bool {
	g, counted := m.group.Load(), m.wakeupBytes.Load()
	switch {
	case g == nil:
		return true
	case g.timeSlice.Backlog() > backlogMax:
		return false
	case counted == cannotWake || counted >= bytes:
		return true
	case g.wakeupBytes.Load()+bytes-counted > wakeupBytesMax:
		return false
	}
	if m.wakeupBytes.CompareAndSwap(counted, bytes) {
		g.wakeupBytes.Add(bytes - counted)
	}
	return true
}

// resetWakeup stops counting the packet that admitWakeup has counted. state is 0 or cannotWake.
func (m *Meter) resetWakeup(state int64) {
	if bytes := m.wakeupBytes.Swap(state); bytes > 0 {
		m.group.Load().wakeupBytes.Add(-bytes)
	}
}
