package transport

import (
	"bytes"
	"hash/maphash"
	"net"
	"time"

	"golang.org/x/net/ipv4"
)

const (
	datagramsPerReadMax = 8 // datagrams for one system call, as in quic-go
	datagramBytes       = 64 << 10
	controlMessageBytes = 128 // as in quic-go: enough for ECN, the local address and the size of the packets

	packetBytesMin = 21   // shorter packets are never valid (RFC 9000, section 10.3)
	quicBits       = 0xc0 // in the first byte of a packet, one of them is set

	longHeaderBit = 0x80
)

// datagramSplitter splits the datagrams that the kernel has combined. It drops the packets that cannot be QUIC, for
// each of which quic-go would allocate a new buffer, and those that exceed the rates of packetLimiter.
type datagramSplitter struct {
	*net.UDPConn
	batchReader *ipv4.PacketConn // also works for IPv6
	buffers     []ipv4.Message
	unread      []ipv4.Message // a part of buffers
	offset      int            // start of the next packet in unread[0]
	createdAt   time.Time
	limiter     packetLimiter
}

// splitDatagrams returns a datagramSplitter if conn is a UDP socket, and otherwise conn. After that, only a
// quic.Transport may read, and only from the result.
func splitDatagrams(conn net.PacketConn) net.PacketConn {
	socket, ok := conn.(*net.UDPConn)
	if !ok {
		return conn
	}
	enableReceiveOffload(socket)
	s := &datagramSplitter{
		UDPConn: socket, batchReader: ipv4.NewPacketConn(socket), buffers: make([]ipv4.Message, datagramsPerReadMax),
		createdAt: time.Now(), limiter: packetLimiter{seed: maphash.MakeSeed()},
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
			s.limiter.advance(time.Since(s.createdAt), count < len(s.buffers))
		}
		from, to := &s.unread[0], &packets[n]
		control := from.OOB[:from.NN]
		end := min(s.offset+packetBytes(control), from.N)
		switch packet := from.Buffers[0][s.offset:end]; {
		case len(packet) < packetBytesMin:
			end = from.N // drop the rest of the datagram, whose packets are no longer than this one
		case !s.limiter.allow(from.Addr, packet):
			end = from.N // drop the rest of the datagram, which is cheaper than checking each packet
		case packet[0]&quicBits != 0 && countLongHeaders(packet) <= coalescedPacketsMax:
			to.N = copy(to.Buffers[0], packet)
			to.NN = copy(to.OOB, control)
			to.Addr = from.Addr
			n++
		}
		s.offset = end
		if end == from.N {
			s.unread, s.offset = s.unread[1:], 0
		}
	}
	return n, nil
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
