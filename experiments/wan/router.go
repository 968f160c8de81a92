package wan

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"
)

// ErrNoNamespaces is returned by NewRouter if this process cannot create network namespaces.
var ErrNoNamespaces = errors.New(`wan: cannot create network namespaces; on Linux, run as root or under "unshare -r"`)

// Router gives each site of an emulator a network namespace with one IP address, and forwards the packets between
// them. Each direction of a link keeps the order of its packets, also with jitter. All methods are safe for concurrent
// use.
type Router struct {
	*Emulator
	sites      []*namespace
	forwarders sync.WaitGroup
}

// namespace is the network namespace of a site.
type namespace struct {
	calls  chan func() // run by a thread that stays in the namespace
	device *os.File    // the TUN device, which is its only route to other sites
}

const (
	deviceName         = "wan"
	packetsInFlightMax = 1 << 15 // limit of packets in flight in one direction of a link
)

// NewRouter creates the namespaces. It needs the program ip of iproute2. The caller must close the router.
func NewRouter(em *Emulator) (*Router, error) {
	r := &Router{Emulator: em}
	for site := range em.profile.Sites {
		ns, err := newNamespace()
		if err == nil {
			r.sites = append(r.sites, ns)
			err = errors.Join(em.Register(netip.AddrPortFrom(r.Addr(site), 0), site), r.ip(site, "link set lo up",
				fmt.Sprintf("addr add %v/24 dev %s", r.Addr(site), deviceName), "link set "+deviceName+" txqueuelen 20000 up"))
		}
		if err != nil {
			return nil, errors.Join(err, r.Close())
		}
	}
	for site := range r.sites {
		r.forwarders.Go(func() { r.forward(site) })
	}
	return r, nil
}

// Addr returns the address of a site.
func (r *Router) Addr(site int) netip.Addr {
	return netip.AddrFrom4([4]byte{10, 77, 0, byte(site + 1)})
}

// Do calls f in the namespace of a site. The sockets that f opens and the processes that it starts stay there. f must
// not block for long, and its goroutines are not in the namespace.
func (r *Router) Do(site int, f func() error) error {
	done := make(chan error)
	r.sites[site].calls <- func() { done <- f() }
	return <-done
}

// ListenPacket opens a UDP socket at a site.
func (r *Router) ListenPacket(site int) (conn net.PacketConn, err error) {
	err = r.Do(site, func() error {
		conn, err = net.ListenPacket("udp4", ":0")
		return err
	})
	return conn, err
}

// SetCongestionControl selects the algorithm of new TCP connections between sites, such as cubic or bbr.
func (r *Router) SetCongestionControl(name string) error {
	for site := range r.sites {
		if err := r.ip(site, fmt.Sprintf("route replace 10.77.0.0/24 dev %s congctl %s", deviceName, name)); err != nil {
			return err
		}
	}
	return nil
}

func (r *Router) ip(site int, commands ...string) error {
	return r.Do(site, func() error {
		cmd := exec.Command("ip", "-batch", "-")
		cmd.Stdin = strings.NewReader(strings.Join(commands, "\n") + "\n")
		if output, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("wan: ip %q: %w: %s", commands, err, output)
		}
		return nil
	})
}

// forward sends the packets of a site on their way, until its device is closed.
func (r *Router) forward(from int) {
	inFlight := make([]chan packet, len(r.sites))
	for to := range inFlight {
		inFlight[to] = make(chan packet, packetsInFlightMax)
		defer close(inFlight[to])
		r.forwarders.Go(func() { r.deliver(from, to, inFlight[to]) })
	}
	buffer := make([]byte, pooledBufferBytes)
	for {
		size, err := r.sites[from].device.Read(buffer)
		if err != nil {
			return
		}
		if size < 20 || buffer[0]>>4 != 4 {
			continue // not IPv4
		}
		now := time.Now()
		to, d := r.route(from, netip.AddrPortFrom(netip.AddrFrom4([4]byte(buffer[16:20])), 0), size, now)
		for i := 0; i < d.copyCount && to >= 0; i++ {
			select {
			case inFlight[to] <- packet{dueAt: now.Add(d.delays[i]), payload: append(getBuffer(size)[:0], buffer[:size]...)}:
			default:
				r.countOverflow()
			}
		}
	}
}

func (r *Router) deliver(from, to int, inFlight <-chan packet) {
	for p := range inFlight {
		time.Sleep(time.Until(p.dueAt))
		if r.checkArrival(from, to) {
			_, _ = r.sites[to].device.Write(p.payload) // if this fails, the packet is lost
		}
		putBuffer(p.payload)
	}
}

// Close disconnects the sites. A namespace disappears with its last process and socket. No call of Do may follow.
func (r *Router) Close() error {
	var errs []error
	for _, ns := range r.sites {
		close(ns.calls)
		errs = append(errs, ns.device.Close())
	}
	r.forwarders.Wait()
	return errors.Join(errs...)
}
