package cluster

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/experiments/wan"
)

// A client only switches to another replica if that one is nearer by more than a margin. siteMargin is smaller than the
// distance to the next site, so that a client uses the replica at its site. loopbackMargin is larger than any delay, so
// that a client without emulation keeps its replica.
const (
	siteMargin     = time.Millisecond
	loopbackMargin = time.Second
)

// Network emulates the network between replicas at different sites. Each site has a relay, whose address is that of its
// replica among the members:
//
//	replica i  ->  relay j
//	               relay i  ->  emulated path i to j  ->  replica j
//
// As a result, the emulator handles every datagram between two replicas, and the replicas don't notice it. With
// Options.OwnRouter, a router takes the place of the relays.
type Network struct {
	*wan.Emulator
	siteCount  int
	router     *wan.Router // nil if there are relays
	relayAddrs []string
	addrs      []netip.AddrPort
	conns      []*wan.Conn
	relays     sync.WaitGroup
	detached   atomic.Pointer[netip.AddrPort] // the replica whose datagrams the relays drop, or nil
}

// datagramBytesMax is larger than any datagram that QUIC sends.
const datagramBytesMax = 2048

// UniformProfile returns a profile of n sites with the same round trip between all of them.
func UniformProfile(n int, rtt time.Duration) *wan.Profile {
	p := &wan.Profile{Name: "sites"}
	for i := range n {
		row := make([]float64, n)
		for j := range row {
			if j != i {
				row[j] = float64(rtt) / float64(time.Millisecond)
			}
		}
		p.Sites, p.RTT = append(p.Sites, fmt.Sprint(i+1)), append(p.RTT, row)
	}
	return p
}

func newRoutedNetwork(o Options) (*Network, error) {
	emulator, err := wan.New(*o.Profile, o.Seed)
	if err != nil {
		return nil, err
	}
	router, err := wan.NewRouter(emulator)
	if err != nil {
		return nil, err
	}
	return &Network{Emulator: emulator, siteCount: o.ReplicaCount, router: router}, nil
}

func newNetwork(o Options, replicas []*Replica) (*Network, error) {
	emulator, err := wan.New(*o.Profile, o.Seed)
	if err != nil {
		return nil, err
	}
	n := &Network{Emulator: emulator, siteCount: len(replicas)}
	for i, r := range replicas {
		addr, err := netip.ParseAddrPort(r.Addr)
		if err != nil {
			return nil, fmt.Errorf("the address of a replica: %w", err)
		}
		if err := emulator.Register(addr, i); err != nil {
			return nil, err
		}
		n.addrs = append(n.addrs, addr)
	}
	for site := range replicas {
		conn, err := n.Listen(site, "udp", "127.0.0.1:0")
		if err != nil {
			return nil, errors.Join(fmt.Errorf("open a relay: %w", err), n.close())
		}
		// Use large buffers, so that no datagrams are lost while the relay is waiting for a processor.
		conn.SetReadBuffer(4 << 20) //nolint:errcheck // the system may limit the size
		n.conns, n.relayAddrs = append(n.conns, conn), append(n.relayAddrs, conn.LocalAddr().String())
	}
	for site := range replicas {
		n.relays.Go(func() { n.relay(site) })
	}
	return n, nil
}

// relay forwards the datagrams for the replica of a site until its socket is closed.
func (n *Network) relay(site int) {
	buffer, receiver := make([]byte, datagramBytesMax), n.addrs[site]
	destination := net.UDPAddrFromAddrPort(receiver)
	for {
		size, source, err := n.conns[site].ReadFrom(buffer)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		udp, ok := source.(*net.UDPAddr)
		if err != nil || !ok {
			continue // an ICMP error
		}
		from := slices.IndexFunc(n.addrs, func(a netip.AddrPort) bool { return a.Port() == udp.AddrPort().Port() })
		if from < 0 {
			continue // a client to which a replica has announced this relay
		}
		if detached := n.detached.Load(); detached != nil && (*detached == n.addrs[from] || *detached == receiver) {
			continue
		}
		n.conns[from].WriteTo(buffer[:size], destination) //nolint:errcheck // lost datagrams are normal
	}
}

// clientConn returns a function that opens a client's socket at a site. We only emulate datagrams to replicas, so
// responses arrive without delay. If the path to the replica is cut, the client can't use it.
func (n *Network) clientConn(site int) func() (net.PacketConn, error) {
	return func() (net.PacketConn, error) {
		conn, err := n.Listen(site, "udp", "127.0.0.1:0")
		if err != nil {
			return nil, fmt.Errorf("open a client's socket: %w", err)
		}
		return &clientConn{Conn: conn, replicas: n.addrs}, nil
	}
}

// clientConn only sends to replicas. It drops datagrams to relays. Replicas announce the addresses of relays to clients
// as those of the members, but relays are only for traffic between replicas.
type clientConn struct {
	*wan.Conn
	replicas []netip.AddrPort
}

func (c *clientConn) WriteTo(p []byte, addr net.Addr) (int, error) {
	if udp, ok := addr.(*net.UDPAddr); ok && !slices.Contains(c.replicas, unmapped(udp.AddrPort())) {
		return len(p), nil
	}
	return c.Conn.WriteTo(p, addr)
}

func unmapped(addr netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(addr.Addr().Unmap(), addr.Port())
}

// Isolate disconnects a site from all other sites, or reconnects it.
func (n *Network) Isolate(site int, cut bool) error {
	var errs []error
	for other := range n.siteCount {
		if other != site {
			errs = append(errs, n.Cut(site, other, cut))
		}
	}
	return errors.Join(errs...)
}

// Detach disconnects the replica of a site from its peers until Heal. Clients can still reach all replicas. It
// requires relays.
func (n *Network) Detach(site int) { n.detached.Store(&n.addrs[site]) }

// Heal ends all cuts, loss, duplication and jitter, and reverses Detach.
func (n *Network) Heal() error {
	n.detached.Store(nil)
	errs := []error{n.SetLinks(wan.Link{})}
	for site := range n.siteCount {
		errs = append(errs, n.Isolate(site, false), n.SetDown(site, false))
	}
	return errors.Join(errs...)
}

func (n *Network) close() error {
	if n.router != nil {
		return n.router.Close()
	}
	var errs []error
	for _, conn := range n.conns {
		errs = append(errs, conn.Close())
	}
	n.relays.Wait()
	return errors.Join(errs...)
}
