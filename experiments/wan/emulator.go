package wan

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"time"
)

// QueueBytesMax is the number of bytes that a socket can have in flight. If there are more, they are dropped, as if
// the buffer of a router were full.
const QueueBytesMax = 64 << 20

// Link configures a connection between two sites, in addition to its delay.
type Link struct {
	Loss      float64       // probability that a datagram is lost, in each direction
	Duplicate float64       // probability that a datagram arrives twice, unless it is lost
	Delay     time.Duration // additional delay of each datagram, in each direction
	Jitter    time.Duration // additional delay of each datagram, uniform in [0, Jitter); causes reordering
	// BitsPerSecond limits each direction; 0 means no limit. A datagram that would wait longer than BufferTime for its
	// turn is dropped.
	BitsPerSecond int
}

// BufferTime is the size of the buffer in front of a link with limited bandwidth.
const BufferTime = 50 * time.Millisecond

// Stats counts datagrams. Cut counts the ones that were lost because of Cut, CutOneWay and SetDown.
type Stats struct {
	Sent, Lost, Duplicated, Cut, Overflowed uint64
}

// Emulator is an emulated wide-area network. All methods are safe for concurrent use.
type Emulator struct {
	profile Profile

	mu    sync.Mutex
	sites map[netip.AddrPort]int
	paths [][]path // paths[from][to]
	down  []bool
	stats Stats
	bytes uint64
}

// path is one direction between two sites.
type path struct {
	delay  time.Duration
	link   Link
	cut    bool
	random *rand.Rand
	idleAt time.Time // when a link with limited bandwidth has sent what is in its buffer
}

// delivery contains the delay of each copy of a datagram.
type delivery struct {
	copyCount int // 0 if the datagram is lost
	delays    [2]time.Duration
}

// New returns an emulator. It returns an error if the profile is invalid.
func New(profile Profile, seed uint64) (*Emulator, error) {
	if err := profile.Validate(); err != nil {
		return nil, err
	}
	n := len(profile.Sites)
	em := &Emulator{
		profile: profile,
		sites:   make(map[netip.AddrPort]int),
		paths:   make([][]path, n),
		down:    make([]bool, n),
	}
	for from := range n {
		em.paths[from] = make([]path, n)
		for to := range n {
			em.paths[from][to] = path{
				delay:  profile.OneWay(from, to),
				random: rand.New(rand.NewPCG(seed, uint64(from)<<32|uint64(to))),
			}
		}
	}
	return em, nil
}

// Profile returns the profile of the emulator.
func (em *Emulator) Profile() Profile { return em.profile }

// SetLink configures the link between two sites, in both directions.
func (em *Emulator) SetLink(a, b int, link Link) error {
	if err := em.checkSites(a, b); err != nil {
		return err
	}
	isNegative := link.Delay < 0 || link.Jitter < 0 || link.BitsPerSecond < 0
	if !isProbability(link.Loss) || !isProbability(link.Duplicate) || isNegative {
		return fmt.Errorf("wan link %+v: loss and duplicate must be probabilities, and nothing may be negative", link)
	}
	em.mu.Lock()
	defer em.mu.Unlock()
	em.paths[a][b].link, em.paths[b][a].link = link, link
	return nil
}

func isProbability(p float64) bool { return p >= 0 && p <= 1 } // false for NaN

// SetLinks configures the links between all pairs of different sites.
func (em *Emulator) SetLinks(link Link) error {
	for a := range em.profile.Sites {
		for b := range a {
			if err := em.SetLink(a, b, link); err != nil {
				return err
			}
		}
	}
	return nil
}

// Cut drops all datagrams between two sites, in both directions and including those in flight. To end this, call it
// with false.
func (em *Emulator) Cut(a, b int, cut bool) error {
	if err := em.checkSites(a, b); err != nil {
		return err
	}
	em.mu.Lock()
	defer em.mu.Unlock()
	em.paths[a][b].cut, em.paths[b][a].cut = cut, cut
	return nil
}

// CutOneWay drops all datagrams from one site to another, but not those in the opposite direction. To end this, call
// it with false.
func (em *Emulator) CutOneWay(from, to int, cut bool) error {
	if err := em.checkSites(from, to); err != nil {
		return err
	}
	em.mu.Lock()
	defer em.mu.Unlock()
	em.paths[from][to].cut = cut
	return nil
}

// SetDown drops all datagrams from, to and within a site. To end this, call it with false.
func (em *Emulator) SetDown(site int, down bool) error {
	if err := em.checkSites(site, site); err != nil {
		return err
	}
	em.mu.Lock()
	defer em.mu.Unlock()
	em.down[site] = down
	return nil
}

// Register registers the site of an address that another process uses.
func (em *Emulator) Register(addr netip.AddrPort, site int) error {
	if err := em.checkSites(site, site); err != nil {
		return err
	}
	em.mu.Lock()
	defer em.mu.Unlock()
	em.sites[canonicalAddr(addr)] = site
	return nil
}

// Stats returns the counters since the start.
func (em *Emulator) Stats() Stats {
	em.mu.Lock()
	defer em.mu.Unlock()
	return em.stats
}

// BytesSent returns the size of all datagrams from one site to another since the start, including the lost ones.
func (em *Emulator) BytesSent() uint64 {
	em.mu.Lock()
	defer em.mu.Unlock()
	return em.bytes
}

func (em *Emulator) checkSites(a, b int) error {
	for _, site := range []int{a, b} {
		if site < 0 || site >= len(em.profile.Sites) {
			return fmt.Errorf("wan site %d is unknown: profile %q has %d sites",
				site, em.profile.Name, len(em.profile.Sites))
		}
	}
	return nil
}

func (em *Emulator) unregister(addr netip.AddrPort) {
	em.mu.Lock()
	defer em.mu.Unlock()
	delete(em.sites, canonicalAddr(addr))
}

// route determines the delivery of a datagram from a site to an address. If the address is unknown, -1 is returned as
// the site.
func (em *Emulator) route(from int, addr netip.AddrPort, bytes int, now time.Time) (to int, d delivery) {
	em.mu.Lock()
	defer em.mu.Unlock()
	em.stats.Sent++
	to, found := em.sites[canonicalAddr(addr)]
	if !found {
		return -1, delivery{copyCount: 1}
	}
	if from != to {
		em.bytes += uint64(bytes)
	}
	p := &em.paths[from][to]
	if p.cut || em.down[from] || em.down[to] {
		em.stats.Cut++
		return to, delivery{}
	}
	if p.link.Loss > 0 && p.random.Float64() < p.link.Loss {
		em.stats.Lost++
		return to, delivery{}
	}
	wait, ok := p.enqueue(bytes, now)
	if !ok {
		em.stats.Overflowed++
		return to, delivery{}
	}
	d.copyCount = 1
	if p.link.Duplicate > 0 && p.random.Float64() < p.link.Duplicate {
		em.stats.Duplicated++
		d.copyCount = 2
	}
	for i := range d.copyCount {
		d.delays[i] = wait + p.delay + p.link.Delay
		if p.link.Jitter > 0 {
			d.delays[i] += time.Duration(p.random.Int64N(int64(p.link.Jitter)))
		}
	}
	return to, d
}

// enqueue returns how long it takes until a datagram has left the buffer of the link, or false if the buffer is full.
func (p *path) enqueue(bytes int, now time.Time) (wait time.Duration, ok bool) {
	if p.link.BitsPerSecond == 0 {
		return 0, true
	}
	wait = max(0, p.idleAt.Sub(now))
	if wait > BufferTime {
		return 0, false
	}
	wait += time.Duration(8*bytes) * time.Second / time.Duration(p.link.BitsPerSecond)
	p.idleAt = now.Add(wait)
	return wait, true
}

// checkArrival reports whether a datagram arrives at the end of its delay. If the path is cut or a site is down by
// then, it counts the datagram as cut.
func (em *Emulator) checkArrival(from, to int) bool {
	em.mu.Lock()
	defer em.mu.Unlock()
	if em.paths[from][to].cut || em.down[from] || em.down[to] {
		em.stats.Cut++
		return false
	}
	return true
}

func (em *Emulator) countOverflow() {
	em.mu.Lock()
	defer em.mu.Unlock()
	em.stats.Overflowed++
}

// canonicalAddr returns the same value for all representations of an address.
func canonicalAddr(addr netip.AddrPort) netip.AddrPort {
	return netip.AddrPortFrom(addr.Addr().Unmap().WithZone(""), addr.Port())
}

// Listen opens a UDP socket at a site. The address must not be unspecified (such as 0.0.0.0), because the emulator
// uses it to identify the socket. The connection is a net.PacketConn that can be used for QUIC. If it is closed, its
// datagrams in flight are dropped, as if the machine had crashed.
func (em *Emulator) Listen(site int, network, addr string) (*Conn, error) {
	if err := em.checkSites(site, site); err != nil {
		return nil, err
	}
	udpAddr, err := net.ResolveUDPAddr(network, addr)
	if err != nil {
		return nil, fmt.Errorf("wan: listen on %s: %w", addr, err)
	}
	if udpAddr.IP == nil || udpAddr.IP.IsUnspecified() {
		return nil, fmt.Errorf("wan: listen on %s: need a specific address, such as 127.0.0.1", addr)
	}
	socket, err := net.ListenUDP(network, udpAddr)
	if err != nil {
		return nil, fmt.Errorf("wan: listen on %s: %w", addr, err)
	}
	alarm, err := newAlarm()
	if err != nil {
		return nil, errors.Join(fmt.Errorf("wan: listen on %s: %w", addr, err), socket.Close())
	}
	conn := newConn(em, site, socket, alarm)
	if err := conn.start(); err != nil {
		return nil, errors.Join(err, socket.Close())
	}
	return conn, nil
}
