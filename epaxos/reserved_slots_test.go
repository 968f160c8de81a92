package epaxos_test

import (
	"testing"

	"github.com/epaxos/epaxos/epaxos"
)

// Rule S9: a restarted replica reports the slot that it may have forgotten in all votes. Other leaders learn the slot
// from a vote and add it to their initial dependencies, so their commands take the fast path again, even if another
// replica is down and the watermarks do not advance.
func TestS9FastPathAfterRestart(t *testing.T) {
	c := newInstantCluster(t)
	c.put(1, "x")
	c.shouldHold = func(e epaxos.Envelope) bool { return e.From == 3 || e.To == 3 }
	c.boot(1, nil)
	c.gossipRounds(2)
	first := c.put(0, "a")
	if c.tookFastPath[first] {
		t.Error("the first command knows what the restarted replica reports")
	}
	for _, key := range []string{"a", "b", "c"} {
		if id := c.put(0, key); !c.tookFastPath[id] {
			t.Errorf("%v takes the slow path", id)
		}
	}
	for i := range 3 {
		if id := c.put(1, "d"); !c.tookFastPath[id] {
			t.Errorf("command %d of the restarted replica, %v, takes the slow path", i, id)
		}
	}
}

// Rule S9: a client can only have received a result for the command in a skipped slot if a quorum has accepted that
// command, and a read finds such a command like any other. So reads do not have to wait for the recovery of the lost
// slot.
func TestS9ReadsDoNotWaitForTheSkippedSlot(t *testing.T) {
	c := newInstantCluster(t)
	c.put(1, "x")
	c.shouldHold = func(e epaxos.Envelope) bool { return e.From == 3 || e.To == 3 }
	c.boot(1, nil)
	footprint := epaxos.Footprint{{Key: "x", Mode: epaxos.Read}}
	for i := range 2 {
		c.reads = nil
		c.replicas[i].Read(c.now, 100, footprint)
		c.processReady(i)
		if len(c.reads) != 1 || !c.graphs[i].ConflictsExecuted(footprint, c.reads[0].Deps) {
			t.Errorf("a read at r%d waits for %v", i+1, c.reads)
		}
	}
}
