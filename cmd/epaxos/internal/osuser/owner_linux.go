package osuser

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"
)

// Supported is whether this operating system tells who owns the other end of a TCP connection.
const Supported = true

// socketID, diagRequest and diagResponse are inet_diag_sockid, inet_diag_req_v2 and inet_diag_msg of sock_diag(7).
type (
	socketID struct {
		LocalPort, RemotePort [2]byte
		LocalIP, RemoteIP     [16]byte
		Interface             uint32
		Cookie                uint64
	}
	diagRequest struct {
		Header           unix.NlMsghdr
		Family, Protocol uint8
		_                [6]byte
		ID               socketID
	}
	diagResponse struct {
		Header     unix.NlMsghdr
		_          [4]byte
		ID         socketID
		_          [3]uint32
		UID, Inode uint32
	}
)

// peerOwner returns the user who owns the other end of a TCP connection within this network namespace.
func peerOwner(c net.Conn) (uint32, error) {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return 0, errors.New("it does not use TCP")
	}
	peer, _ := tcp.RemoteAddr().(*net.TCPAddr)
	own, _ := tcp.LocalAddr().(*net.TCPAddr)
	socket, err := findSocket(peer.AddrPort(), own.AddrPort())
	switch {
	case errors.Is(err, unix.ENOENT):
		return 0, errPeerClosedOrRemote
	case err != nil:
		return 0, fmt.Errorf("ask the kernel through AF_NETLINK: %w", err)
	case socket.Inode == 0: // no process has it any more, and the kernel may report root as its owner
		return 0, errPeerClosedOrRemote
	case socket.ID.RemotePort == [2]byte{}: // without a connection, the kernel returns a listener at this port
		return 0, errPeerClosedOrRemote
	case !isConnected(tcp): // after a reset, its data is still readable, but another user may have got the port
		return 0, errPeerClosedOrRemote
	}
	return socket.UID, nil
}

// findSocket looks up one socket in the hash table of the kernel. Reading /proc/net/tcp would take time for each socket
// of the machine.
func findSocket(local, remote netip.AddrPort) (socket diagResponse, err error) {
	request := diagRequest{Family: unix.AF_INET6, Protocol: unix.IPPROTO_TCP, ID: socketID{Cookie: ^uint64(0)}}
	request.Header = unix.NlMsghdr{
		Len: uint32(binary.Size(request)), Type: unix.SOCK_DIAG_BY_FAMILY, Flags: unix.NLM_F_REQUEST,
	}
	if local.Addr().Unmap().Is4() {
		request.Family = unix.AF_INET
	}
	binary.BigEndian.PutUint16(request.ID.LocalPort[:], local.Port())
	binary.BigEndian.PutUint16(request.ID.RemotePort[:], remote.Port())
	copy(request.ID.LocalIP[:], local.Addr().Unmap().AsSlice())
	copy(request.ID.RemoteIP[:], remote.Addr().Unmap().AsSlice())
	message, _ := binary.Append(nil, binary.NativeEndian, request) // it has a fixed size

	// The kernel responds during the write, so the read need not block.
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_SOCK_DIAG)
	if err != nil {
		return socket, err
	}
	defer unix.Close(fd)
	if _, err := unix.Write(fd, message); err != nil {
		return socket, err
	}
	response := make([]byte, binary.Size(socket)) // this cuts off the optional attributes
	if _, err := unix.Read(fd, response); err != nil {
		return socket, err
	}
	_, _ = binary.Decode(response, binary.NativeEndian, &socket) // it has this size
	if socket.Header.Type != unix.SOCK_DIAG_BY_FAMILY {
		return socket, unix.Errno(-int32(binary.NativeEndian.Uint32(response[unix.SizeofNlMsghdr:])))
	}
	return socket, nil
}

func isConnected(c *net.TCPConn) bool {
	raw, err := c.SyscallConn()
	if err != nil {
		return false
	}
	controlErr := raw.Control(func(fd uintptr) { _, err = unix.Getpeername(int(fd)) })
	return cmp.Or(controlErr, err) == nil
}
