package loopback

import (
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/server"
)

// Kill crashes a replica. The socket is closed first, so that messages in transit are lost.
func (c *Cluster) Kill(id epaxos.ReplicaID) error {
	i := int(id) - 1
	c.mu.Lock()
	defer c.mu.Unlock()
	c.killed[i] = true
	if err := c.setDown(i, true); err != nil {
		return err
	}
	c.Replicas[i].Abort()
	return nil
}

// Restart starts a killed replica again, with its directory and address. It has no effect on a running one.
func (c *Cluster) Restart(id epaxos.ReplicaID) error {
	i := int(id) - 1
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.killed[i] {
		return nil
	}
	conn, err := c.Listen(i, c.Layout.Addrs[i])
	if err != nil {
		return fmt.Errorf("open a socket for replica %d: %w", id, err)
	}
	replica, err := c.start(i, conn)
	if err != nil {
		return err
	}
	c.Replicas[i], c.killed[i] = replica, false
	return c.setDown(i, false)
}

func (c *Cluster) setDown(site int, down bool) error {
	if c.Emulator == nil {
		return nil
	}
	return c.Emulator.SetDown(site, down)
}

// SetCutOff separates a replica and the clients of its region from all other regions, or connects them again.
func (c *Cluster) SetCutOff(id epaxos.ReplicaID, cutOff bool) error {
	return c.Network.SetCutOff(int(id)-1, cutOff)
}

// Faults reports whether a replica is killed, and whether its region is cut off.
func (c *Cluster) Faults(id epaxos.ReplicaID) (killed, cutOff bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.killed[id-1], c.isCutOff(int(id) - 1)
}

// Replica returns a replica, which may have been killed.
func (c *Cluster) Replica(id epaxos.ReplicaID) *server.Server {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.Replicas[id-1]
}

// Alive returns all replicas that are not killed.
func (c *Cluster) Alive() []*server.Server {
	c.mu.Lock()
	defer c.mu.Unlock()
	var alive []*server.Server
	for i, replica := range c.Replicas {
		if !c.killed[i] {
			alive = append(alive, replica)
		}
	}
	return alive
}
