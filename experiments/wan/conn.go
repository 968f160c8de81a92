package wan

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"
)

// datagramBytesMax is the maximum UDP payload.
const datagramBytesMax = 65_507

// pooledBufferBytes is the size of pooled buffers. It is larger than any datagram that QUIC sends.
const pooledBufferBytes = 1500

var bufferPool = sync.Pool{New: func() any { return new([pooledBufferBytes]byte) }}

// Conn is a UDP socket at a site. It implements net.PacketConn. Of the other methods of *net.UDPConn, it must only have
// those for buffer sizes and the raw descriptor. If there were more, QUIC would use kernel offload and bypass the
// emulator.
type Conn struct {
	*delayingConn
	udp *net.UDPConn
}

var _ net.PacketConn = (*Conn)(nil)

func newConn(em *Emulator, site int, socket *net.UDPConn, alarm alarm) *Conn {
	return &Conn{newDelayingConn(em, site, socket, alarm), socket}
}

// SyscallConn returns the raw socket. QUIC uses it to check buffer sizes and to disable fragmentation.
func (c *Conn) SyscallConn() (syscall.RawConn, error) { return c.udp.SyscallConn() }

// socket is a UDP socket of the kernel, or one in memory.
type socket interface {
	net.PacketConn
	WriteToUDPAddrPort(p []byte, addr netip.AddrPort) (int, error)
	SetReadBuffer(bytes int) error
	SetWriteBuffer(bytes int) error
}

// delayingConn keeps each datagram until the emulator says that it arrives, and then writes it to a socket.
type delayingConn struct {
	emulator  *Emulator
	site      int
	socket    socket
	localAddr netip.AddrPort
	now       func() time.Time
	alarm     alarm         // alarm.set may only be called with mu held, and not after the alarm is closed
	done      chan struct{} // closed when the delivery goroutine has ended

	mu     sync.Mutex
	queue  queue
	closed bool
}

func newDelayingConn(em *Emulator, site int, socket socket, alarm alarm) *delayingConn {
	return &delayingConn{
		emulator:  em,
		site:      site,
		socket:    socket,
		localAddr: socket.LocalAddr().(*net.UDPAddr).AddrPort(),
		now:       time.Now,
		alarm:     alarm,
		done:      make(chan struct{}),
	}
}

// start registers the address of the connection, and begins to deliver datagrams. If it fails, it closes the alarm.
func (c *delayingConn) start() error {
	if err := c.emulator.Register(c.localAddr, c.site); err != nil {
		return errors.Join(err, c.alarm.close())
	}
	go c.deliverLoop()
	return nil
}

// WriteTo schedules the delivery of p and returns immediately. It doesn't return an error if the datagram is lost.
func (c *delayingConn) WriteTo(p []byte, addr net.Addr) (int, error) {
	udp, ok := addr.(*net.UDPAddr)
	if !ok {
		return 0, fmt.Errorf("wan: write to %v: need a UDP address", addr)
	}
	if len(p) > datagramBytesMax {
		return 0, fmt.Errorf("wan: write to %v: %w", addr, syscall.EMSGSIZE)
	}
	remote := udp.AddrPort()
	now := c.now()
	to, d := c.emulator.route(c.site, remote, len(p), now)
	for _, delay := range d.delays[:d.copyCount] {
		var err error
		if delay == 0 {
			_, err = c.socket.WriteTo(p, addr)
		} else {
			err = c.enqueue(p, remote, to, now.Add(delay))
		}
		if err != nil {
			return 0, err
		}
	}
	return len(p), nil
}

func (c *delayingConn) enqueue(p []byte, remote netip.AddrPort, to int, due time.Time) error {
	payload := getBuffer(len(p))
	copy(payload, p)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		putBuffer(payload)
		return net.ErrClosed
	}
	first, ok := c.queue.push(packet{dueAt: due, payload: payload, addr: remote, toSite: to})
	switch {
	case !ok:
		putBuffer(payload)
		c.emulator.countOverflow()
	case first:
		c.alarm.set(due.Sub(c.now()))
	}
	return nil
}

// deliverLoop sends datagrams when they are due, until the connection is closed.
func (c *delayingConn) deliverLoop() {
	defer close(c.done)
	for c.alarm.wait() {
		for {
			p, ok := c.nextDue()
			if !ok {
				break
			}
			if c.emulator.checkArrival(c.site, p.toSite) {
				// If the write fails, the datagram is lost. We can't report this, because WriteTo has already returned.
				_, _ = c.socket.WriteToUDPAddrPort(p.payload, p.addr)
			}
			putBuffer(p.payload)
		}
	}
}

// nextDue returns a datagram that is due now. If there is none, it sets the alarm for the next one.
func (c *delayingConn) nextDue() (packet, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return packet{}, false
	}
	p, ok := c.queue.popDue(c.now())
	if !ok {
		if due, waiting := c.queue.nextDue(); waiting {
			c.alarm.set(due.Sub(c.now()))
		}
	}
	return p, ok
}

// ReadFrom reads the next datagram.
func (c *delayingConn) ReadFrom(p []byte) (int, net.Addr, error) { return c.socket.ReadFrom(p) }

// Close closes the socket, removes its address from the emulator, and drops all datagrams in flight.
func (c *delayingConn) Close() error {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return net.ErrClosed
	}
	c.closed = true
	c.queue = queue{}
	c.mu.Unlock()
	c.emulator.unregister(c.localAddr)
	err := errors.Join(c.alarm.close(), c.socket.Close())
	<-c.done
	return err
}

// LocalAddr returns the address of the socket.
func (c *delayingConn) LocalAddr() net.Addr { return c.socket.LocalAddr() }

// SetDeadline, SetReadDeadline and SetWriteDeadline apply to the socket. There is no deadline for delayed datagrams.
func (c *delayingConn) SetDeadline(t time.Time) error      { return c.socket.SetDeadline(t) }
func (c *delayingConn) SetReadDeadline(t time.Time) error  { return c.socket.SetReadDeadline(t) }
func (c *delayingConn) SetWriteDeadline(t time.Time) error { return c.socket.SetWriteDeadline(t) }

// SetReadBuffer and SetWriteBuffer apply to the socket. QUIC increases both.
func (c *delayingConn) SetReadBuffer(bytes int) error  { return c.socket.SetReadBuffer(bytes) }
func (c *delayingConn) SetWriteBuffer(bytes int) error { return c.socket.SetWriteBuffer(bytes) }

func getBuffer(n int) []byte {
	if n > pooledBufferBytes {
		return make([]byte, n)
	}
	return bufferPool.Get().(*[pooledBufferBytes]byte)[:n]
}

func putBuffer(payload []byte) {
	if cap(payload) == pooledBufferBytes {
		bufferPool.Put((*[pooledBufferBytes]byte)(payload[:pooledBufferBytes]))
	}
}
