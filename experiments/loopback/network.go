package loopback

import (
	"errors"
	"fmt"
	"net"
	"sync"

	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/internal/memnet"
)

// Network connects regions, each with a replica and its clients. Its methods are safe for concurrent use.
type Network struct {
	Profile  *wan.Profile  // nil without emulation
	Emulator *wan.Emulator // has two sites for each region, see WithClientSites; nil without emulation
	// Memory has the sockets of an emulated network in virtual time. If it is nil, they are those of the kernel.
	Memory *memnet.Network

	mu     sync.Mutex
	cutOff map[int]bool
}

// NewNetwork returns a network with a region for each site of a profile. If that is nil, it has ordinary sockets.
func NewNetwork(profile *wan.Profile, seed uint64) (*Network, error) {
	n := &Network{Profile: profile, cutOff: map[int]bool{}}
	var err error
	if profile != nil {
		n.Emulator, err = wan.New(WithClientSites(profile), seed)
	}
	return n, err
}

// WithClientSites adds a site for the clients of each region, with no distance to its replica. Site i is for the
// replica, and site n+i for its clients.
func WithClientSites(p *wan.Profile) wan.Profile {
	n := len(p.Sites)
	extended := wan.Profile{Name: p.Name}
	for i := range 2 * n {
		site := p.Sites[i%n]
		if i >= n {
			site += " clients"
		}
		extended.Sites = append(extended.Sites, site)
		extended.RTT = append(extended.RTT, append(append([]float64(nil), p.RTT[i%n]...), p.RTT[i%n]...))
	}
	return extended
}

// Region returns the name of region i.
func (n *Network) Region(i int) string {
	if n.Profile == nil {
		return fmt.Sprintf("R%d", i+1)
	}
	return n.Profile.Sites[i]
}

// Listen opens a socket at a site. The site of a replica has the index of its region.
func (n *Network) Listen(site int, addr string) (net.PacketConn, error) {
	switch {
	case n.Emulator == nil:
		return net.ListenPacket("udp", addr)
	case n.Memory != nil:
		return n.Emulator.ListenInMemory(site, n.Memory, addr)
	default:
		return n.Emulator.Listen(site, "udp", addr)
	}
}

// SetCutOff separates the replica and the clients of a region from all other regions, or connects them again.
func (n *Network) SetCutOff(region int, cutOff bool) error {
	if n.Emulator == nil {
		return errors.New("only a cluster with emulated round trips can cut a region off")
	}
	count := len(n.Profile.Sites)
	if region < 0 || region >= count {
		return fmt.Errorf("there is no region %d: use 0 to %d", region, count-1)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cutOff[region] = cutOff
	for a := range 2 * count {
		for b := range a {
			if i, j := a%count, b%count; i != j {
				if err := n.Emulator.Cut(a, b, n.cutOff[i] || n.cutOff[j]); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

func (n *Network) isCutOff(region int) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cutOff[region]
}
