package transport

import (
	"bytes"
	"hash/maphash"
	"net"
	"time"

	"golang.org/x/net/ipv4"

	"github.com/epaxos/epaxos/internal/framemeter"
)

const (
	datagramsMax        = 8 // datagrams for one system call, as in quic-go
	datagramBytes       = 64 << 10
	controlMessageBytes = 128 // as in quic-go: enough for ECN, the local address and the size of the packets

	packetBytesMin = 21   // shorter packets are never valid (RFC 9000, section 10.3)
	quicBits       = 0xc0 // in the first byte of a packet, one of them is set
	// longHeadersMax limits coalesced packets (RFC 9000, section 12.2). A handshake needs three. There is room for 120,
	// and quic-go would parse each of them.
	longHeadersMax = 4

	longHeaderBit   = 0x80
	resetTokenBytes = 16 // a stateless reset ends with its token (RFC 9000, section 10.3)
)

// datagramSplitter splits the datagrams that the kernel has combined. It drops the packets that cannot be QUIC, for
// each of which quic-go would allocate a new buffer, stateless resets that are repeated or blocked, and what exceeds
// the rates of packetLimiter or the limits of framemeter.PacketFilter.
type datagramSplitter struct {
	*net.UDPConn
	batchReader *ipv4.PacketConn // also works for IPv6
	buffers     []ipv4.Message
	unread      []ipv4.Message // a part of buffers
	offset      int            // start of the next packet in unread[0]
	createdAt   time.Time
	busy        func() bool // see Config.Busy
	limiter     packetLimiter
	resets      statelessResetFilter
	filter      *framemeter.PacketFilter
}

// statelessResetFilter detects repeated stateless resets. quic-go starts a goroutine for each one, which waits until
// the connection has ended, and a client can delay that. A reset looks like any packet with a short header. But it ends
// with its token, whereas other packets end with an authentication tag, which only a duplicate repeats.
// Whoever sees a packet on its way can thus make us drop it, by sending its end first.
type statelessResetFilter struct {
	seed maphash.Seed
	// slots holds the hashes of recent ends in two sets with linear probing; 0 is a free slot. The sets are interleaved,
	// so that a packet costs one cache miss. If hashes replaced each other, a sender could find two ends that do.
	slots      [][2]uint64
	newer      int // the index of the set that grows
	newerCount int
}

// resetFilterEntries is the size at which the newer set replaces the older one. A sender needs this many other packets
// to make us forget one.
const resetFilterEntries = 1 << 14

func newStatelessResetFilter() statelessResetFilter {
	return statelessResetFilter{seed: maphash.MakeSeed(), slots: make([][2]uint64, 2*resetFilterEntries)}
}

// isRepeated reports whether a recent packet had the same end. It remembers this end.
func (f *statelessResetFilter) isRepeated(end framemeter.ResetToken) bool {
	hash, older := max(maphash.Bytes(f.seed, end[:]), 1), 1-f.newer
	slot := f.findSlot(f.newer, hash)
	if *slot == hash {
		return true
	}
	*slot = hash
	repeated := *f.findSlot(older, hash) == hash
	if f.newerCount++; f.newerCount == resetFilterEntries {
		for i := range f.slots {
			f.slots[i][older] = 0
		}
		f.newer, f.newerCount = older, 0
	}
	return repeated
}

// findSlot returns the slot of a hash in a set, or else the free slot where it belongs.
func (f *statelessResetFilter) findSlot(set int, hash uint64) *uint64 {
	for i := hash; ; i++ {
		if slot := &f.slots[i%(2*resetFilterEntries)][set]; *slot == hash || *slot == 0 {
			return slot
		}
	}
}

// splitDatagrams returns a datagramSplitter if conn is a UDP socket, and otherwise conn. After that, only a
// quic.Transport may read, and only from the result.
func splitDatagrams(conn net.PacketConn, filter *framemeter.PacketFilter, busy func() bool) net.PacketConn {
	socket, ok := conn.(*net.UDPConn)
	if !ok {
		return conn
	}
	enableReceiveOffload(socket)
	s := &datagramSplitter{
		UDPConn: socket, batchReader: ipv4.NewPacketConn(socket), buffers: make([]ipv4.Message, datagramsMax),
		createdAt: time.Now(), busy: busy, limiter: packetLimiter{seed: maphash.MakeSeed()},
		resets: newStatelessResetFilter(), filter: filter,
	}
	for i := range s.buffers {
		s.buffers[i] = ipv4.Message{Buffers: [][]byte{make([]byte, datagramBytes)}, OOB: make([]byte, controlMessageBytes)}
	}
	return s
}

// ReadBatch stores one packet in the first buffer of each message, and returns their number. It truncates packets
// that are too long. quic-go reads with this method if a connection has it. It is not safe for concurrent use.
func (s *datagramSplitter) ReadBatch(packets []ipv4.Message, flags int) (n int, err error) {
	for n == 0 || n < len(packets) && len(s.unread) > 0 {
		if len(s.unread) == 0 {
			count, err := s.batchReader.ReadBatch(s.buffers, flags)
			if err != nil || count == 0 {
				return 0, err
			}
			s.unread = s.buffers[:count]
			s.limiter.advance(time.Since(s.createdAt), s.busy(), count < len(s.buffers))
		}
		from, to := &s.unread[0], &packets[n]
		control := from.OOB[:from.NN]
		end := min(s.offset+packetBytes(control), from.N)
		switch packet := from.Buffers[0][s.offset:end]; {
		case len(packet) < packetBytesMin:
			end = from.N // no later packet of the datagram is longer
		case !s.limiter.allow(from.Addr, packet):
			end = from.N // this takes less time than looking at each of the others
		case packet[0]&quicBits != 0 && countLongHeaders(packet) <= longHeadersMax:
			to.N, to.NN, to.Addr = copy(to.Buffers[0], packet), copy(to.OOB, control), from.Addr
			if kept := to.Buffers[0][:to.N]; !s.isUnwantedReset(kept) && s.filter.Admit(kept) {
				n++
			}
		}
		if s.offset = end; end == from.N {
			s.unread, s.offset = s.unread[1:], 0
		}
	}
	return n, nil
}

func (s *datagramSplitter) isUnwantedReset(packet []byte) bool {
	if packet[0]&longHeaderBit != 0 || len(packet) < resetTokenBytes {
		return false
	}
	end := framemeter.ResetToken(packet[len(packet)-resetTokenBytes:])
	return s.filter.BlocksReset(end) || s.resets.isRepeated(end)
}

// countLongHeaders returns the number of coalesced packets with a long header. They all repeat the version and the
// connection ID of the first. data must have at least packetBytesMin bytes.
func countLongHeaders(data []byte) int {
	const idOffset = 6 // after the flags, the version and the length of the ID (RFC 8999)
	if data[0]&longHeaderBit == 0 {
		return 0
	}
	return bytes.Count(data, data[1:min(idOffset+int(data[idOffset-1]), packetBytesMin)])
}
