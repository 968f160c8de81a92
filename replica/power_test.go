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
func TestPowerFailureWithLostSync(t *testing.T) {
	for _, e := range []int{0, 1} {
		for faulty := range 3 {
			for _, later := range []time.Duration{0, 200 * time.Millisecond} {
				leads := faulty == 0
				if later == 0 && leads != (e == 0) {
					continue
				}
				t.Run(fmt.Sprintf("e=%d,replica=%d,later=%v", e, faulty+1, later), func(t *testing.T) {
					c := newTestCluster(t, 3)
					c.reconfigure(0, func(m *wire.Members) { m.E = e })
					c.runFor(2 * time.Second)
					kept, last := c.stores[faulty].Clone(), c.stores[faulty].Clone()
					c.drop = func(m epaxos.Envelope) bool {
						if c.stores[faulty].LastGroup() > last.LastGroup() {
							kept, last = last, c.stores[faulty].Clone()
						}
						return e == 1 && m.To == 3
					}
					write := c.put(0, "k", "v")
					c.runFor(later)
					c.mustAnswer(write)
					c.restartWithLostSync(faulty, kept, last)
					read := c.read((faulty+1)%3, "k", wire.Linearizable, wire.Token{})
					c.runFor(10 * time.Second)
					if got := c.resultValue(read); got != "v" {
						t.Errorf("violation of durability: the write is lost, the read shows %q", got)
					}
				})
			}
		}
	}
}

// restartWithLostSync restarts all replicas, one of them without its last group. If its peers notice this, the replica stays down.
func (c *testCluster) restartWithLostSync(faulty int, kept, last *memstore.Store) {
	if c.stores[faulty].LastGroup() > last.LastGroup() {
		kept = last
	}
	c.stores[faulty], c.drop = kept, nil
	for i := range c.nodes {
		c.crash(i)
	}
	c.exchangeHellos()
	if _, err := c.nodes[faulty].Save(c.now); err != nil {
		c.nodes[faulty] = nil
	}
	c.runFor(10 * time.Second)
}
