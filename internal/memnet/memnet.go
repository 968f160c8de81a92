// Package memnet has UDP sockets in memory, for tests in virtual time. The clock of testing/synctest only advances
// while all goroutines wait for channels or timers, so it stands still as long as one of them reads from a real socket.
package memnet

import (
	"bytes"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

const (
	// latency is how long each datagram takes. Without it, a client that sends requests in a loop would never let the
	// clock advance.
	latency = 50 * time.Microsecond
	// queuedDatagramsMax is the size of a socket's receive buffer. Further datagrams are dropped.
	queuedDatagramsMax = 4096
	// firstFreePort is the first port for sockets that ask for port 0.
	firstFreePort = 32_768
)

// Network connects sockets in memory. The zero Network has no sockets. It is safe for concurrent use.
type Network struct {
	mu         sync.Mutex
	sockets    map[netip.AddrPort]*Socket
	portsGiven uint16
}

// Listen opens a socket at an IP address with a port, such as 127.0.0.1:7001. For port 0, it chooses a free port.
func (n *Network) Listen(address string) (*Socket, error) {
	addr, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, fmt.Errorf("listen in memory: %w", err)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if addr.Port() == 0 {
		addr = netip.AddrPortFrom(addr.Addr(), n.nextPort())
	}
	if n.sockets[addr] != nil {
		return nil, fmt.Errorf("listen in memory at %v: %w", addr, syscall.EADDRINUSE)
	}
	s := &Socket{
		network: n, addr: addr, arrived: make(chan datagram, queuedDatagramsMax),
		closed: make(chan struct{}), deadlineChanged: make(chan struct{}),
	}
	if n.sockets == nil {
		n.sockets = map[netip.AddrPort]*Socket{}
	}
	n.sockets[addr] = s
	return s, nil
}

// FreeAddr returns an address that Listen will not choose by itself in the near future.
func (n *Network) FreeAddr() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return fmt.Sprintf("127.0.0.1:%d", n.nextPort())
}

func (n *Network) nextPort() uint16 {
	n.portsGiven++
	return firstFreePort | n.portsGiven
}

type datagram struct {
	payload []byte
	from    netip.AddrPort
	dueAt   time.Time
}

// Socket is a net.PacketConn of a Network.
type Socket struct {
	network *Network
	addr    netip.AddrPort
	arrived chan datagram
	closed  chan struct{}

	mu              sync.Mutex
	readDeadline    time.Time
	deadlineChanged chan struct{} // closed and replaced when readDeadline changes
}

// WriteTo sends a datagram. As with UDP, it reports no error if the datagram is dropped.
func (s *Socket) WriteTo(p []byte, addr net.Addr) (int, error) {
	udp, ok := addr.(*net.UDPAddr)
	if !ok {
		return 0, fmt.Errorf("write in memory to %v: need a UDP address", addr)
	}
	return s.WriteToUDPAddrPort(p, udp.AddrPort())
}

// WriteToUDPAddrPort is like WriteTo.
func (s *Socket) WriteToUDPAddrPort(p []byte, addr netip.AddrPort) (int, error) {
	s.network.mu.Lock()
	defer s.network.mu.Unlock()
	if s.network.sockets[s.addr] != s {
		return 0, net.ErrClosed
	}
	if receiver := s.network.sockets[netip.AddrPortFrom(addr.Addr().Unmap(), addr.Port())]; receiver != nil {
		select {
		case receiver.arrived <- datagram{payload: bytes.Clone(p), from: s.addr, dueAt: time.Now().Add(latency)}:
		default:
		}
	}
	return len(p), nil
}

// ReadFrom waits for the next datagram.
func (s *Socket) ReadFrom(p []byte) (int, net.Addr, error) {
	for {
		s.mu.Lock()
		deadline, deadlineChanged := s.readDeadline, s.deadlineChanged
		s.mu.Unlock()
		var expired <-chan time.Time
		if !deadline.IsZero() {
			expired = time.After(time.Until(deadline))
		}
		select {
		case d := <-s.arrived:
			time.Sleep(time.Until(d.dueAt))
			return copy(p, d.payload), net.UDPAddrFromAddrPort(d.from), nil
		case <-s.closed:
			return 0, nil, net.ErrClosed
		case <-expired:
			return 0, nil, &net.OpError{Op: "read", Net: "udp", Err: os.ErrDeadlineExceeded}
		case <-deadlineChanged:
		}
	}
}

// Close frees the address, and ends the calls of ReadFrom.
func (s *Socket) Close() error {
	s.network.mu.Lock()
	defer s.network.mu.Unlock()
	if s.network.sockets[s.addr] != s {
		return net.ErrClosed
	}
	delete(s.network.sockets, s.addr)
	close(s.closed)
	return nil
}

// LocalAddr returns the address of the socket.
func (s *Socket) LocalAddr() net.Addr { return net.UDPAddrFromAddrPort(s.addr) }

// SetReadDeadline also applies to calls of ReadFrom that are waiting.
func (s *Socket) SetReadDeadline(t time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.readDeadline = t
	close(s.deadlineChanged)
	s.deadlineChanged = make(chan struct{})
	return nil
}

// SetDeadline is the same as SetReadDeadline, because writes never wait.
func (s *Socket) SetDeadline(t time.Time) error { return s.SetReadDeadline(t) }

// SetWriteDeadline does nothing, because writes never wait.
func (s *Socket) SetWriteDeadline(time.Time) error { return nil }

// SetReadBuffer and SetWriteBuffer do nothing. QUIC logs a warning for a socket that lacks them.
func (s *Socket) SetReadBuffer(int) error  { return nil }
func (s *Socket) SetWriteBuffer(int) error { return nil }
