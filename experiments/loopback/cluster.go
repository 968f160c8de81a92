package loopback

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/internal/freeport"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/server"
)

const listenAddr = "127.0.0.1:0"

// Options configures a cluster.
type Options struct {
	ReplicaCount int
	Profile      *wan.Profile         // round trips, with one site for each replica; nil disables the emulation
	Seed         uint64               // seed for the emulated network
	F, E         *int                 // nil selects the default
	Configure    func(*server.Config) // can change the configuration of a replica before it starts; may be nil
}

// Cluster contains the replicas and the network between them. Its methods are safe for concurrent use.
type Cluster struct {
	Profile        *wan.Profile  // nil without emulation
	Emulator       *wan.Emulator // has two sites for each region, see WithClientSites; nil without emulation
	Layout         bootstrap.Layout
	Replicas       []*server.Server // Restart replaces an element: use Replica if it can run at the same time
	SuspectTimeout time.Duration    // how long a replica can be silent before it is suspected

	dir           string // temporary directory of all replicas
	clientProfile profile.Profile
	options       Options

	mu     sync.Mutex
	killed []bool // for each region
	cutOff []bool
}

// New creates directories and starts the replicas, without waiting until they are connected. Use Close to stop the
// replicas and remove the directories.
func New(o Options) (*Cluster, error) {
	c := &Cluster{
		Profile: o.Profile, options: o, killed: make([]bool, o.ReplicaCount), cutOff: make([]bool, o.ReplicaCount),
	}
	var err error
	if c.Profile != nil {
		if c.Emulator, err = wan.New(WithClientSites(c.Profile), o.Seed); err != nil {
			return nil, err
		}
	}
	if c.dir, err = os.MkdirTemp("", "epaxos-loopback-*"); err != nil {
		return nil, fmt.Errorf("make a directory for the replicas: %w", err)
	}
	if err := c.open(o.ReplicaCount); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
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

func (c *Cluster) open(replicas int) error {
	conns := make([]net.PacketConn, 0, replicas)
	defer func() {
		for _, conn := range conns { // close the sockets that were not passed to a replica
			conn.Close() // nothing was sent
		}
	}()
	var addrs, names []string
	for i := range replicas {
		addr, err := freeport.Addr() // it stays free while the replica has crashed
		if err != nil {
			return err
		}
		conn, err := c.listen(i, addr)
		if err != nil {
			return fmt.Errorf("open a socket for replica %d: %w", i+1, err)
		}
		conns = append(conns, conn)
		addrs, names = append(addrs, conn.LocalAddr().String()), append(names, c.Region(i))
	}
	if slices.ContainsFunc(names, func(name string) bool { return identity.CheckName(name) != nil }) {
		names = nil // a site such as "New York" cannot be in a certificate
	}
	var err error
	c.Layout, err = bootstrap.Init(bootstrap.Options{
		Dir: filepath.Join(c.dir, "cluster"), ReplicaCount: replicas, Addrs: addrs, Names: names,
		F: c.options.F, E: c.options.E,
	})
	if err != nil {
		return err
	}
	if c.clientProfile, err = profile.Load(c.Layout.ProfilePath); err != nil {
		return err
	}
	for i := range replicas {
		conn := conns[0]
		conns = conns[1:]
		replica, err := c.start(i, conn)
		if err != nil {
			return err
		}
		c.Replicas = append(c.Replicas, replica)
	}
	return nil
}

// start starts the replica of region i. It closes conn if it fails.
func (c *Cluster) start(i int, conn net.PacketConn) (*server.Server, error) {
	config, err := server.Load(c.Layout.ConfigPaths[i])
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	config.Conn = conn
	if len(c.Replicas) == 0 {
		c.SuspectTimeout = config.Timing.Suspect
	}
	if c.options.Configure != nil {
		c.options.Configure(&config)
	}
	replica, err := server.Open(config, kv.Machine{})
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", config.Name, errors.Join(err, ignoreClosed(config.Conn.Close())))
	}
	return replica, nil
}

// listen opens a socket at a site of the emulator, or an ordinary one if there is no emulator.
func (c *Cluster) listen(site int, addr string) (net.PacketConn, error) {
	if c.Emulator != nil {
		return c.Emulator.Listen(site, "udp", addr)
	}
	return net.ListenPacket("udp", addr)
}

// Region returns the name of region i.
func (c *Cluster) Region(i int) string {
	if c.Profile == nil {
		return fmt.Sprintf("R%d", i+1)
	}
	return c.Profile.Sites[i]
}

// dial creates the client of region i, which prefers the replica of that region.
func (c *Cluster) dial(ctx context.Context, i int, more ...clients.Option) (*clients.Client, error) {
	options := []clients.Option{
		clients.WithTLS(c.clientProfile.TLS), clients.WithCluster(c.clientProfile.Cluster), clients.WithName(c.Region(i)),
	}
	if c.Emulator != nil {
		options = append(options, clients.WithPacketConn(func() (net.PacketConn, error) {
			return c.Emulator.Listen(len(c.Profile.Sites)+i, "udp", listenAddr)
		}))
	} else {
		// Without emulation, all replicas are equally close. The margin must be larger than scheduling delays, because
		// clients would otherwise switch replicas on a busy machine.
		options = append(options, clients.WithPolicy(clients.Policy{Margin: time.Second}))
	}
	client, err := clients.Dial(ctx, c.Layout.Addrs[i:i+1], append(options, more...)...)
	if err != nil {
		return nil, fmt.Errorf("connect the clients of %s: %w", c.Region(i), err)
	}
	return client, nil
}

// DialAll waits until the replicas are connected to each other, and creates the clients of the given regions. Each
// client is connected to all replicas, but uses the one in its region. The result has an entry for each replica.
func (c *Cluster) DialAll(ctx context.Context, regions []int, options ...clients.Option) ([]*clients.Client, error) {
	if err := c.awaitConnected(ctx); err != nil {
		return nil, err
	}
	all, errs := make([]*clients.Client, len(c.Replicas)), make([]error, len(c.Replicas))
	var wg sync.WaitGroup
	for _, i := range regions {
		wg.Go(func() { all[i], errs[i] = c.dialLocalReplica(ctx, i, options) })
	}
	wg.Wait()
	return all, errors.Join(errs...)
}

// CloseAll closes the clients that DialAll returned. It can be called more than once.
func CloseAll(all []*clients.Client) error {
	var errs []error
	for i, client := range all {
		if client != nil {
			errs = append(errs, client.Close())
			all[i] = nil
		}
	}
	return errors.Join(errs...)
}

// awaitConnected waits until all replicas have joined the cluster and are connected to each other.
func (c *Cluster) awaitConnected(ctx context.Context) error {
	return Poll(ctx, "the replicas did not connect to each other", func() (bool, error) {
		for _, replica := range c.Replicas {
			if err := replica.Err(); err != nil {
				return false, err
			}
			status := replica.Status()
			if !status.Admitted {
				return false, nil
			}
			for _, peer := range status.Peers {
				if !peer.Up {
					return false, nil
				}
			}
		}
		return true, nil
	})
}

// dialLocalReplica returns a client of region i that is connected to all replicas and uses the one in its region.
func (c *Cluster) dialLocalReplica(
	ctx context.Context, i int, options []clients.Option,
) (client *clients.Client, err error) {
	failure := fmt.Sprintf("the clients of %s did not connect to their replica", c.Region(i))
	err = Poll(ctx, failure, func() (done bool, err error) {
		if client == nil {
			client, err = c.dial(ctx, i, options...)
			return false, err
		}
		infos := client.Replicas()
		if len(infos) < len(c.Replicas) {
			return false, nil
		}
		// A replica that has just started may still tell clients that it has no quorum. The client then picks another
		// replica, and with its large margin, it would never switch back. So close it and dial again.
		if !infos[i].Current {
			err, client = client.Close(), nil
		}
		return infos[i].Current, err
	})
	return client, err
}

// Poll calls check until it returns true or an error, or until the context ends.
func Poll(ctx context.Context, failure string, check func() (bool, error)) error {
	ticker := time.NewTicker(10 * time.Millisecond)
	defer ticker.Stop()
	for {
		if done, err := check(); done || err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%s: %w", failure, ctx.Err())
		case <-ticker.C:
		}
	}
}

// Err returns the error of a replica that stopped by itself, or nil.
func (c *Cluster) Err() error {
	for _, replica := range c.Alive() {
		if err := replica.Err(); err != nil {
			return fmt.Errorf("replica %d stopped: %w", replica.Status().Replica, err)
		}
	}
	return nil
}

// Close stops all replicas and removes their directories.
func (c *Cluster) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.killed) // so that Restart has no effect
	errs := make([]error, len(c.Replicas)+1)
	var wg sync.WaitGroup
	for i, replica := range c.Replicas {
		wg.Go(func() {
			if err := replica.Close(); err != nil {
				errs[i] = fmt.Errorf("stop replica %d: %w", i+1, err)
			}
		})
	}
	wg.Wait()
	if err := os.RemoveAll(c.dir); err != nil {
		errs[len(c.Replicas)] = fmt.Errorf("remove the directory of the replicas: %w", err)
	}
	return errors.Join(errs...)
}

func ignoreClosed(err error) error {
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}
