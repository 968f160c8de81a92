package servertest

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"testing"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/experiments/loopback"
	"github.com/epaxos/epaxos/internal/freeport"
	"github.com/epaxos/epaxos/internal/memnet"
	"github.com/epaxos/epaxos/server"
)

// A cluster of real replicas in the process of a test, with real certificates, sockets and files. A test can stop,
// crash and restart each of them, to see how an application copes.

// Cluster runs replicas on the loopback interface, and stops them when the test ends. Its methods take the index of a
// replica, which is at first its ID minus 1. Unless they return an error, they end the test if they fail. Calls that
// start replicas must not run concurrently with other calls.
type Cluster struct {
	Dir     string           // contains the files that server.Init creates
	Profile string           // path of the administrator's client profile
	Servers []*server.Server // the latest start of each replica; nil before the first

	// Configure changes the configuration of a replica before each start. It may be nil. In a cluster with regions,
	// Config.Conn is the socket in the replica's region, which it may wrap. Otherwise it is nil, and it may set one.
	Configure func(*server.Config)
	// Machine is the state machine for the following starts. The default is kv.Machine.
	Machine execution.StateMachine

	t       testing.TB
	network *loopback.Network // nil without regions
	memory  *memnet.Network   // nil unless the cluster runs in virtual time
}

// NewCluster creates a cluster in a temporary directory. It starts no replica.
func NewCluster(t testing.TB, replicas int) *Cluster {
	t.Helper()
	return newCluster(t, nil, replicas)
}

func newCluster(t testing.TB, memory *memnet.Network, replicas int) *Cluster {
	t.Helper()
	addrs := make([]string, replicas)
	for i := range addrs {
		addrs[i] = freeAddr(t, memory)
	}
	dir := filepath.Join(t.TempDir(), "cluster")
	if _, err := server.Init(dir, addrs...); err != nil {
		t.Fatalf("create a cluster: %v", err)
	}
	c := OpenCluster(t, dir, replicas)
	c.memory = memory
	return c
}

// OpenCluster is like NewCluster for a directory that server.Init has created.
func OpenCluster(t testing.TB, dir string, replicas int) *Cluster {
	c := &Cluster{
		Dir: dir, Profile: filepath.Join(dir, "client.yaml"), Servers: make([]*server.Server, replicas),
		Machine: kv.Machine{}, t: t,
	}
	t.Cleanup(func() {
		for _, s := range c.Servers {
			if s != nil {
				_ = s.Close() // the test may have removed or damaged it
			}
		}
	})
	return c
}

// ConfigFile returns the path of a replica's configuration.
func (c *Cluster) ConfigFile(i int) string {
	return filepath.Join(c.Dir, fmt.Sprintf("n%d", i+1), "config.yaml")
}

// Config loads the configuration of a replica and applies Configure.
func (c *Cluster) Config(i int) server.Config {
	c.t.Helper()
	return c.config(i, false)
}

// config is like Config. For a start, it also opens the socket of a replica in a region.
func (c *Cluster) config(i int, starts bool) server.Config {
	c.t.Helper()
	config, err := server.Load(c.ConfigFile(i))
	if err != nil {
		c.t.Fatalf("load the configuration of replica %d: %v", i+1, err)
	}
	if starts && c.network != nil {
		if config.Conn, err = c.network.Listen(i%len(c.network.Profile.Sites), config.Listen); err != nil {
			c.t.Fatalf("open the socket of replica %d: %v", i+1, err)
		}
	}
	if c.Configure != nil {
		c.Configure(&config)
	}
	return config
}

// StartAll starts all replicas. None may be running.
func (c *Cluster) StartAll() {
	c.t.Helper()
	for i := range c.Servers {
		c.Start(i)
	}
}

// Start starts a replica that is not running. It must be a member.
func (c *Cluster) Start(i int) *server.Server {
	c.t.Helper()
	if err := c.TryStart(i); err != nil {
		c.t.Fatalf("start replica %d: %v", i+1, err)
	}
	return c.Servers[i]
}

// TryStart is like Start, but returns the error of server.Open.
func (c *Cluster) TryStart(i int) error {
	c.t.Helper()
	config := c.config(i, true)
	s, err := server.Open(config, c.Machine)
	if err != nil {
		closeConn(config)
		return err
	}
	c.Servers[i] = s
	return nil
}

// closeConn frees the address of a replica that has failed to start.
func closeConn(config server.Config) {
	if config.Conn != nil {
		_ = config.Conn.Close() // Open may have closed it
	}
}

// Stop shuts a replica down cleanly.
func (c *Cluster) Stop(i int) {
	c.t.Helper()
	if err := c.Servers[i].Close(); err != nil {
		c.t.Fatalf("stop replica %d: %v", i+1, err)
	}
}

// Crash stops a replica without saving anything or notifying anybody.
func (c *Cluster) Crash(i int) { c.Servers[i].Abort() }

// Restart crashes a replica and starts it again.
func (c *Cluster) Restart(i int) {
	c.t.Helper()
	c.Crash(i)
	c.Start(i)
}

// Dial connects a client with Profile, and closes it when the test ends. It is in no region: nothing delays it or cuts
// it off.
func (c *Cluster) Dial(ctx context.Context, options ...clients.Option) *clients.Client {
	c.t.Helper()
	if c.memory != nil {
		inMemory := clients.WithPacketConn(func() (net.PacketConn, error) { return c.memory.Listen("127.0.0.1:0") })
		options = append([]clients.Option{inMemory}, options...)
	}
	client, err := profile.Dial(ctx, c.Profile, options...)
	if err != nil {
		c.t.Fatalf("connect to the cluster: %v", err)
	}
	c.t.Cleanup(func() { _ = client.Close() })
	return client
}

// FreeAddr returns an address on the loopback interface that is free for UDP and for TCP.
func FreeAddr(t testing.TB) string {
	t.Helper()
	addr, err := freeport.Addr()
	if err != nil {
		t.Fatal(err)
	}
	return addr
}

func freeAddr(t testing.TB, memory *memnet.Network) string {
	t.Helper()
	if memory != nil {
		return memory.FreeAddr()
	}
	return FreeAddr(t)
}
