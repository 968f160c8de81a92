package replica_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage/memstore"
)

// All replicas lose power, and the last synced write has been lost by one disk. A write should survive if it was
// confirmed earlier than the write-back interval. A newer one that was committed on the fast path should also
// survive, unless the disk belongs to the command leader under the optimised rules, or to another voter under the
// baseline rules (rule S8).
func TestPowerFailureWithALyingDisk(t *testing.T) {
	for _, e := range []int{0, 1} {
		for liar := range 3 {
			for _, later := range []time.Duration{0, 200 * time.Millisecond} {
				leads := liar == 0
				if later == 0 && leads != (e == 0) {
					continue
				}
				t.Run(fmt.Sprintf("e=%d,replica=%d,later=%v", e, liar+1, later), func(t *testing.T) {
					c := newTestCluster(t, 3)
					c.reconfigure(0, func(m *wire.Members) { m.E = e })
					c.settle(2 * time.Second)
					kept, last := c.stores[liar].Clone(), c.stores[liar].Clone()
					c.lost = func(m epaxos.Envelope) bool {
						if c.stores[liar].LastGroup() > last.LastGroup() {
							kept, last = last, c.stores[liar].Clone()
						}
						return e == 1 && m.To == 3
					}
					write := c.put(0, "k", "v")
					c.settle(later)
					c.want(write)
					c.lose(liar, kept, last)
					read := c.read((liar+1)%3, "k", wire.Linearizable, wire.Token{})
					c.settle(10 * time.Second)
					if got := c.shows(read); got != "v" {
						t.Errorf("violation of durability: the write is lost, the read shows %q", got)
					}
				})
			}
		}
	}
}

// lose restarts all replicas, one of them without its last group. If its peers notice this, the replica stays down.
func (c *testCluster) lose(liar int, kept, last *memstore.Store) {
	if c.stores[liar].LastGroup() > last.LastGroup() {
		kept = last
	}
	c.stores[liar], c.lost = kept, nil
	for i := range c.nodes {
		c.crash(i)
	}
	c.meet()
	if _, err := c.nodes[liar].Save(c.now); err != nil {
		c.nodes[liar] = nil
	}
	c.settle(10 * time.Second)
}
