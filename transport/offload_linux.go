package transport

import (
	"encoding/binary"
	"net"

	"golang.org/x/sys/unix"
)

// enableReceiveOffload enables generic receive offload (GRO), so that many packets of a sender pass the kernel as one
// datagram. quic-go only does this for sending. If it fails, each datagram contains one packet.
func enableReceiveOffload(socket *net.UDPConn) {
	if raw, err := socket.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_UDP, unix.UDP_GRO, 1) })
	}
}

// packetBytes returns the size of the packets in a datagram. The last one may be shorter.
func packetBytes(control []byte) int {
	for len(control) >= unix.SizeofCmsghdr {
		header, body, rest, err := unix.ParseOneSocketControlMessage(control)
		if err != nil {
			break
		}
		if header.Level == unix.IPPROTO_UDP && header.Type == unix.UDP_GRO && len(body) == 4 {
			return int(binary.NativeEndian.Uint32(body))
		}
		control = rest
	}
	return datagramBytes
}
