package sim

import (
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// savePositions records the positions of peers' logs that a replica has saved.
func (c *checker) savePositions(host int, heard []wire.Heard) {
	for _, h := range heard {
		c.positions[host][h.Replica] = max(c.positions[host][h.Replica], h.Group)
	}
}

// checkHello checks the positions in a hello: the end of the sender's log, and the newest position of the receiver's
// log that the sender has ever saved. If one of them were too low, a replica could join with an old copy of its disk
// (docs/protocol.md, rule S8).
func (c *checker) checkHello(from, to int, h *wire.Hello) {
	last, heard := c.sim.hosts[from].disk.LastGroup(), c.positions[from][c.id(to)]
	if h.Group != last || h.Heard.Group < heard {
		c.sim.failf("durability", "r%d sends r%d a hello with its group %d and the peer's group %d, "+
			"but it has saved %d and %d",
			c.id(from), c.id(to), h.Group, h.Heard.Group, last, heard)
	}
}

// How long we allow requests to be sent after the end, and how long we then check that the cluster is idle. If it is
// not, we check again, but not forever.
const (
	idleGracePeriod = 5 * time.Second
	idleCheckPeriod = 5 * time.Second
	idleChecksMax   = 12
)

// checkIdle checks that no requests are sent when the cluster is idle. Replies may still arrive if they were delayed.
func (c *checker) checkIdle(e epaxos.Envelope) {
	newest := c.newestEpoch().members.Epoch
	if !c.idle || c.sim.options.protocol != nil || !c.isVoter(hostOf(e.From), newest) || !c.isVoter(hostOf(e.To), newest) {
		return // a removed replica may not know it yet and get no replies
	}
	switch e.Message.(type) {
	case epaxos.PreAccept, epaxos.Accept, epaxos.Recover, epaxos.Validate, epaxos.Waiting, epaxos.Fetch, epaxos.TryRecover:
		// An instance of a crashed replica may have been created just now by a PreAccept that was delayed.
		if c.sim.unfinishedWork() == "" {
			c.sim.failf("boundedness", "a replica still sends %s, but everything is decided and executed", c.format(e))
		}
	}
}

// checkBecomesIdle continues after all requests are done, to check that the cluster will be idle. It still has some work to
// do: PreAccepts of lost replicas arrive late, and replicas collect deleted keys. So we wait until it decides nothing
// for a while, because it only has to save and delete all records after that.
func (sim *simulator) checkBecomesIdle() {
	if sim.err != nil {
		return
	}
	sim.runUntil(sim.now + idleGracePeriod)
	sim.checker.idle = true
	for range idleChecksMax {
		decisions := len(sim.checker.decisions)
		sim.runUntil(sim.now + idleCheckPeriod)
		if len(sim.checker.decisions) == decisions && sim.unfinishedWork() == "" {
			sim.checkQuiet()
			return
		}
		sim.runUntilDone()
	}
	sim.failf("boundedness", "the cluster still decides commands, but all clients ended %v ago", idleChecksMax*idleCheckPeriod)
}

func (sim *simulator) checkQuiet() {
	for i, h := range sim.hosts {
		if sim.err == nil && sim.options.protocol == nil && sim.isCurrentVoter(i) && !h.core.Quiet() {
			sim.failf("boundedness", "r%d is not quiet: %+v", replicaOf(i), h.core.Stats())
		}
	}
}
