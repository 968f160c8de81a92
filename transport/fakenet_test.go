package transport

import (
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"
)

// pathMTU is the largest datagram that fakeNet can transmit. IPv6 only guarantees 1,280 bytes including headers.
const pathMTU = 1232

// fakeNet is an in-memory packet network for tests in virtual time. All datagrams have the same delay, unless setLink
// limits the bandwidth. They are dropped if they are too long, or if one of the addresses is disconnected.
type fakeNet struct {
	latency time.Duration

	mu     sync.Mutex
	conns  map[netip.AddrPort]*fakeConn
	down   map[netip.AddrPort]bool
	link   fakeLink
	random *rand.Rand
}

// fakeLink describes the path from each socket.
type fakeLink struct {
	loss           float64       // probability
	bytesPerSecond int           // 0 means no limit
	queueDelayMax  time.Duration // the longest wait for the bottleneck; if it would be longer, the datagram is dropped
}

type datagram struct {
	dueAt   time.Time
	from    *net.UDPAddr
	payload []byte
}

// fakeConn is a socket of a fakeNet.
type fakeConn struct {
	net             *fakeNet
	addr            *net.UDPAddr
	arrived         chan datagram
	deadlineExpired chan struct{} // closed by a read deadline in the past
	once            sync.Once
	linkFreeAt      time.Time // when the bottleneck has sent what it holds; protected by net.mu
	closed          bool      // protected by net.mu
}

func newFakeNet(latency time.Duration) *fakeNet {
	return &fakeNet{
		latency: latency, conns: map[netip.AddrPort]*fakeConn{}, down: map[netip.AddrPort]bool{},
		random: rand.New(rand.NewPCG(1, 2)),
	}
}

func (n *fakeNet) setLink(link fakeLink) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.link = link
}

// transmit returns when a datagram has passed the bottleneck, unless it is lost. The caller holds net.mu.
func (c *fakeConn) transmit(bytes int) (at time.Time, ok bool) {
	link, wait := c.net.link, max(0, time.Until(c.linkFreeAt))
	if c.net.random.Float64() < link.loss || wait > link.queueDelayMax {
		return at, false
	}
	if link.bytesPerSecond > 0 {
		wait += time.Duration(bytes) * time.Second / time.Duration(link.bytesPerSecond)
	}
	c.linkFreeAt = time.Now().Add(wait)
	return c.linkFreeAt, true
}

func (n *fakeNet) listen(addr string) *fakeConn {
	at := netip.MustParseAddrPort(addr)
	c := &fakeConn{
		net:             n,
		addr:            net.UDPAddrFromAddrPort(at),
		arrived:         make(chan datagram, 4096),
		deadlineExpired: make(chan struct{}),
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.conns[at] = c
	return c
}

func (n *fakeNet) setDown(addr string, down bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.down[netip.MustParseAddrPort(addr)] = down
}

func (c *fakeConn) WriteTo(p []byte, addr net.Addr) (int, error) {
	to := addr.(*net.UDPAddr).AddrPort()
	to = netip.AddrPortFrom(to.Addr().Unmap(), to.Port())
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	if c.closed {
		return len(p), nil // a replica that has crashed must not close its connections
	}
	far, found := c.net.conns[to]
	at, ok := c.transmit(len(p))
	if ok && found && len(p) <= pathMTU && !c.net.down[to] && !c.net.down[c.addr.AddrPort()] {
		select {
		case far.arrived <- datagram{at.Add(c.net.latency), c.addr, append([]byte(nil), p...)}:
		default:
		}
	}
	return len(p), nil
}

func (c *fakeConn) ReadFrom(p []byte) (int, net.Addr, error) {
	select {
	case d := <-c.arrived:
		select {
		case <-time.After(time.Until(d.dueAt)):
			return copy(p, d.payload), d.from, nil
		case <-c.deadlineExpired:
		}
	case <-c.deadlineExpired:
	}
	return 0, nil, os.ErrDeadlineExceeded
}

func (c *fakeConn) Close() error {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	c.closed = true
	if c.net.conns[c.addr.AddrPort()] == c {
		delete(c.net.conns, c.addr.AddrPort())
	}
	return nil
}

func (c *fakeConn) SetReadDeadline(t time.Time) error {
	if !t.IsZero() && !t.After(time.Now()) {
		c.once.Do(func() { close(c.deadlineExpired) })
	}
	return nil
}

func (c *fakeConn) LocalAddr() net.Addr              { return c.addr }
func (c *fakeConn) SetDeadline(time.Time) error      { return nil }
func (c *fakeConn) SetWriteDeadline(time.Time) error { return nil }
func (c *fakeConn) SetReadBuffer(int) error          { return nil }
func (c *fakeConn) SetWriteBuffer(int) error         { return nil }
