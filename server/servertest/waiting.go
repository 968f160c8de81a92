package servertest

import (
	"context"
	"fmt"
	"os"
	"sync/atomic"

	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/server"
)

// Replicas that begin with an empty directory, for tests that add a member or replace a lost disk. server.Join blocks
// until the test has added such a replica, so it runs in a goroutine.

// NewReplica creates the certificate and the configuration of a replica at a new address, and returns its index. Start
// it with StartEmpty. In a cluster with n regions, replica i is in region i%n.
func (c *Cluster) NewReplica(name string) int {
	c.t.Helper()
	i := len(c.Servers)
	if _, err := bootstrap.NewReplica(c.Dir, fmt.Sprintf("n%d", i+1), name, freeAddr(c.t, c.memory)); err != nil {
		c.t.Fatalf("create the replica %s: %v", name, err)
	}
	c.Servers = append(c.Servers, nil)
	return i
}

// Wipe deletes the data directory of a replica that is not running, as if its disk were lost.
func (c *Cluster) Wipe(i int) {
	c.t.Helper()
	if err := os.RemoveAll(c.Config(i).Dir); err != nil {
		c.t.Fatalf("wipe replica %d: %v", i+1, err)
	}
}

// EmptyReplica is a replica that waits in server.Join, and starts by itself when it has become a member.
type EmptyReplica struct {
	cluster *Cluster
	index   int
	reason  atomic.Pointer[string]
	cancel  context.CancelFunc

	done   chan struct{} // closed when server or err is set
	server *server.Server
	err    error
}

// StartEmpty starts a replica that is not a member yet. It does not wait.
func (c *Cluster) StartEmpty(i int) *EmptyReplica {
	c.t.Helper()
	config, machine := c.config(i, true), c.Machine
	ctx, cancel := context.WithCancel(context.Background())
	r := &EmptyReplica{cluster: c, index: i, cancel: cancel, done: make(chan struct{})}
	r.reason.Store(new(""))
	go func() {
		defer close(r.done)
		r.err = server.Join(ctx, config, func(reason string) { r.reason.Store(&reason) })
		if r.err == nil {
			r.server, r.err = server.Open(config, machine)
		}
		if r.err != nil {
			closeConn(config)
		}
	}()
	c.t.Cleanup(r.Crash)
	return r
}

// Reason returns why the replica has last waited. It is safe for concurrent use.
func (r *EmptyReplica) Reason() string { return *r.reason.Load() }

// Await waits until the replica has started as a member, and stores it in Cluster.Servers.
func (r *EmptyReplica) Await() *server.Server {
	r.cluster.t.Helper()
	<-r.done
	if r.err != nil {
		r.cluster.t.Fatalf("start replica %d: %v", r.index+1, r.err)
	}
	r.cluster.Servers[r.index] = r.server
	return r.server
}

// Crash stops the replica, whether it still waits or has started.
func (r *EmptyReplica) Crash() {
	r.cancel()
	<-r.done
	if r.server != nil {
		r.server.Abort()
	}
}
