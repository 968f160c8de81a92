// Package cluster runs replicas as real processes of the production binary on loopback. We create their directories
// with `epaxos init`, and run them with `epaxos serve`. Tests can send signals, and use an emulated network and
// separate file systems.
//
// The binary does not contain any code for these tests. To emulate the network, we give the members the addresses of
// relays, in their directories and in --join. These forward the datagrams (see Network).
package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/internal/config"
	"github.com/epaxos/epaxos/internal/freeport"
)

// Options configures a cluster.
type Options struct {
	Binary       string // path of the production binary
	Dir          string // directory for all files of the cluster; must exist
	ReplicaCount int
	// Profile is the network between replicas and to their clients, with one site for each replica. If it is nil, nothing
	// is emulated. Seed seeds its random generators.
	Profile *wan.Profile
	Seed    uint64
	// Router replaces Profile. Replica i runs in the namespace of its site i-1, and commands run at the first site. Unlike
	// relays, this also covers new members.
	Router *wan.Router
	// OwnRouter emulates Profile with a Router that the cluster creates and closes. If this process isn't allowed to
	// create one, New returns wan.ErrNoNamespaces.
	OwnRouter bool
	Flags     []string // flags of serve, for all replicas
	InitFlags []string // further flags of init
	// OwnDisks creates a small file system for each replica. If this process isn't allowed to mount one, New returns
	// ErrCannotMount.
	OwnDisks bool
}

// Cluster contains the replicas. Except for Command, Dial and AtSite, its methods are not safe for concurrent use.
type Cluster struct {
	Replicas      []*Replica // ordered by ID, starting with 1
	Network       *Network   // nil without emulation
	ClientProfile profile.Profile

	options     Options
	profilePath string // path of the clients' profile
	disks       []*Disk
	crashes     chan error
}

// New creates the directories and the network of a cluster, but does not start the replicas. Close must be called at
// the end, even after errors.
func New(ctx context.Context, o Options) (*Cluster, error) {
	c := &Cluster{options: o, crashes: make(chan error, o.ReplicaCount)}
	c.profilePath = filepath.Join(o.Dir, "cluster", "client.yaml")
	if o.OwnRouter {
		var err error
		if c.Network, err = newRoutedNetwork(o); err != nil {
			return nil, err
		}
		c.options.Router = c.Network.router
	}
	if err := c.create(ctx); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// Reopen returns the cluster that New has created in a directory, with the replicas that have joined since. It must be
// on loopback, without emulation. Like New, it does not start the replicas.
func Reopen(o Options) (c *Cluster, err error) {
	c = &Cluster{options: o, profilePath: filepath.Join(o.Dir, "cluster", "client.yaml")}
	if c.ClientProfile, err = profile.Load(c.profilePath); err != nil {
		return nil, err
	}
	for id := epaxos.ReplicaID(1); ; id++ {
		r, err := c.newReplica(id)
		if errors.Is(err, fs.ErrNotExist) {
			c.crashes = make(chan error, len(c.Replicas))
			return c, nil
		}
		if err != nil {
			return nil, err
		}
		c.Replicas = append(c.Replicas, r)
	}
}

func (c *Cluster) create(ctx context.Context) error {
	o := c.options
	args := append([]string{"init", "--dir", filepath.Join(o.Dir, "cluster")}, o.InitFlags...)
	for site := range o.ReplicaCount {
		addr, err := c.newAddr(site)
		if err != nil {
			return err
		}
		args = append(args, "--addr", addr)
	}
	if result, err := c.Command(ctx, args...); err != nil || result.ExitCode != 0 {
		return fmt.Errorf("create a cluster: %w", errors.Join(err, result.Err()))
	}
	var err error
	if c.ClientProfile, err = profile.Load(c.profilePath); err != nil {
		return err
	}
	for i := range o.ReplicaCount {
		r, err := c.newReplica(epaxos.ReplicaID(i + 1))
		if err != nil {
			return err
		}
		c.Replicas = append(c.Replicas, r)
	}
	return c.connect()
}

func (c *Cluster) newAddr(site int) (string, error) {
	if router := c.options.Router; router != nil {
		return netip.AddrPortFrom(router.Addr(site), 7400).String(), nil
	}
	return freeport.Addr()
}

// AtSite calls f so that the sockets that it opens and the processes that it starts are at the site of a replica. This
// only makes a difference with a router.
func (c *Cluster) AtSite(site epaxos.ReplicaID, f func() error) error {
	if router := c.options.Router; router != nil {
		return router.Do(int(site)-1, f)
	}
	return f()
}

func (c *Cluster) newReplica(id epaxos.ReplicaID) (*Replica, error) {
	dir := filepath.Join(c.options.Dir, "cluster", fmt.Sprintf("n%d", id))
	r := &Replica{ID: id, cluster: c, configPath: filepath.Join(dir, "config.yaml")}
	settings, err := config.Load(config.Source{File: r.configPath})
	if err != nil {
		return nil, err
	}
	r.Name = settings.Name
	r.Addr = settings.Listen
	r.DataDir = settings.Dir
	r.flags = slices.Clone(c.options.Flags)
	if c.options.Router != nil { // the configuration file only has the port, so pass the address at the site
		r.Addr, _ = c.newAddr(int(id) - 1) // never fails with a router
		r.flags = append(r.flags, "--listen", r.Addr)
	}
	r.LogFile = filepath.Join(c.options.Dir, fmt.Sprintf("replica-%d.log", id))
	if c.options.OwnDisks {
		disk, err := mountDisk(r.DataDir)
		if err != nil {
			return nil, err
		}
		c.disks = append(c.disks, disk)
		r.Disk, r.flags = disk, append(r.flags, "--storage-reserve-bytes", fmt.Sprint(diskReserveBytes))
	}
	return r, nil
}

// connect connects the replicas through relays, if the network needs them.
func (c *Cluster) connect() error {
	if c.options.Profile == nil || c.options.Router != nil {
		return nil
	}
	var err error
	if c.Network, err = newNetwork(c.options, c.Replicas); err != nil {
		return err
	}
	addrs := c.Network.relayAddrs
	for _, r := range c.Replicas {
		if err := r.setFirstAddrs(addrs); err != nil {
			return err
		}
		r.flags = append(r.flags, "--join", strings.Join(addrs, ","))
	}
	return nil
}

// Start starts all replicas.
func (c *Cluster) Start(ctx context.Context) error {
	for _, r := range c.Replicas {
		if err := r.Start(ctx); err != nil {
			return err
		}
	}
	return nil
}

// Crashes returns a channel with the errors of replicas that exited unexpectedly, at most one for each.
func (c *Cluster) Crashes() <-chan error { return c.crashes }

// KillAll kills all processes at the same time.
func (c *Cluster) KillAll() error {
	var errs []error
	for _, r := range c.Replicas {
		errs = append(errs, r.signalExit(os.Kill))
	}
	for _, r := range c.Replicas {
		errs = append(errs, r.awaitKilled())
	}
	return errors.Join(errs...)
}

// Close stops all processes and unmounts the disks. The directory is kept.
func (c *Cluster) Close() error {
	var errs []error
	for _, r := range c.Replicas {
		if r.Running() {
			errs = append(errs, r.Kill())
		}
		r.closeOutput()
	}
	if c.Network != nil {
		errs = append(errs, c.Network.close())
	}
	for _, disk := range c.disks {
		errs = append(errs, disk.unmount())
	}
	return errors.Join(errs...)
}

// SaveDisks copies the replicas' own disks to the directory of the cluster, because Close unmounts them.
func (c *Cluster) SaveDisks() error {
	var errs []error
	for i, disk := range c.disks {
		errs = append(errs, disk.copyTo(filepath.Join(c.options.Dir, fmt.Sprintf("disk-%d", i+1))))
	}
	return errors.Join(errs...)
}

// Replica returns the replica with the given ID.
func (c *Cluster) Replica(id epaxos.ReplicaID) *Replica { return c.Replicas[id-1] }

// SetReplicas sets the replicas that are still part of the cluster. The other ones must already have exited.
func (c *Cluster) SetReplicas(remaining []*Replica) { c.Replicas = remaining }

// Join starts an empty replica with a name at a new address, and runs `member add` or `member replace` for it, with
// further flags. It returns when the command has ended and the replica listens.
func (c *Cluster) Join(ctx context.Context, command, name string, flags ...string) (*Replica, error) {
	addr, err := c.newAddr(len(c.Replicas))
	if err != nil {
		return nil, err
	}
	id := epaxos.ReplicaID(len(c.Replicas) + 1)
	if _, err := bootstrap.NewReplica(c.Dir(), fmt.Sprintf("n%d", id), name, addr); err != nil {
		return nil, err
	}
	r, err := c.newReplica(id)
	if err != nil {
		return nil, err
	}
	c.Replicas = append(c.Replicas, r)
	return r, r.startEmpty(ctx, append([]string{"member", command, name}, flags...))
}

// Restore restores a backup on one more replica, which forms a cluster of its own at the first site. When that serves
// requests, Restore calls check with its address, unless check is nil. It then kills the replica, and deletes its
// files.
func (c *Cluster) Restore(ctx context.Context, backup string, check func(addr string)) error {
	dir := filepath.Join(c.Dir(), "restored")
	if err := os.RemoveAll(dir); err != nil { // an interrupted run may have left it
		return err
	}
	defer os.RemoveAll(dir)
	addr, err := freeport.Addr()
	if err != nil {
		return err
	}
	r := &Replica{ID: 1, Addr: addr, LogFile: filepath.Join(c.options.Dir, "restored.log"), cluster: c}
	if r.configPath, err = bootstrap.NewReplica(c.Dir(), "restored", "restored", addr); err != nil {
		return err
	}
	r.flags = append(slices.Clone(c.options.Flags), "--join", addr)
	defer r.closeOutput()
	err = r.startEmpty(ctx, []string{"form", "--restore", backup, "--endpoint", addr})
	if err == nil && check != nil {
		check(addr)
	}
	if r.Running() {
		err = errors.Join(err, r.Kill())
	}
	return err
}

// Dial connects a client at the site of a replica, which it uses as long as it is available.
func (c *Cluster) Dial(ctx context.Context, site epaxos.ReplicaID) (*clients.Client, error) {
	options := []clients.Option{
		clients.WithTLS(c.ClientProfile.TLS), clients.WithCluster(c.ClientProfile.Cluster),
		clients.WithName(fmt.Sprintf("site %d", site)),
	}
	endpoints := []string{c.Replica(site).Addr} // the client receives the others from this replica
	switch router := c.options.Router; {
	case router != nil:
		options = append(options, clients.WithPacketConn(func() (net.PacketConn, error) {
			return router.ListenPacket(int(site) - 1)
		}))
	case c.Network != nil:
		// We must specify all endpoints, because the addresses that replicas announce to the client belong to relays between
		// replicas.
		endpoints = c.ClientProfile.Endpoints
		options = append(options, clients.WithPacketConn(c.Network.clientConn(int(site)-1)),
			clients.WithPolicy(clients.Policy{Margin: siteMargin}))
	default:
		// All replicas are equally close. The margin must exceed scheduling delays, because all clients may otherwise switch
		// to the same replica.
		options = append(options, clients.WithPolicy(clients.Policy{Margin: loopbackMargin}))
	}
	client, err := clients.Dial(ctx, endpoints, options...)
	if err != nil {
		return nil, fmt.Errorf("connect a client at site %d: %w", site, err)
	}
	return client, nil
}

// Dir returns the directory that `epaxos init` has created.
func (c *Cluster) Dir() string { return filepath.Dir(c.profilePath) }

// ProfilePath returns the path of the clients' profile.
func (c *Cluster) ProfilePath() string { return c.profilePath }
