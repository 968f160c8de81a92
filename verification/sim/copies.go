package sim

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage/memstore"
)

// With Options.Copies, an operator starts replicas on copies of their disks (rule S8). A complete copy must vote again
// when all voters have confirmed it. An old one must never vote in its epoch, whichever replicas are down.

// diskCopy marks a disk as a copy, also across restarts, until its replica confirms it.
type diskCopy struct {
	isOld bool         // whether a peer has saved a position after the end of its log
	epoch epaxos.Epoch // of its state
}

// operatorDelay is how long after the last fault the operator looks at the copies that still wait.
const operatorDelay = 20 * time.Second

func (sim *simulator) scheduleCopies() {
	if !sim.options.Copies {
		return
	}
	r := randomStream(sim.options.Seed, streamPlan, 2)
	at := func() time.Duration { return randomDuration(r, 0, sim.options.FaultDuration*9/10) }
	for range 3 {
		sim.schedule(at(), func() { sim.moveDisk(r.IntN(len(sim.hosts)), r) })
	}
	sim.schedule(at(), func() {
		for i := range sim.hosts {
			sim.moveDisk(i, r)
		}
	})
	sim.schedule(at(), func() { sim.takeOldCopy(r.IntN(sim.members.N()), r) })
	sim.schedule(sim.options.FaultDuration+operatorDelay, sim.settleCopies)
}

// moveDisk restarts a replica on a complete copy.
func (sim *simulator) moveDisk(i int, r *rand.Rand) {
	if h := sim.hosts[i]; h.node != nil && h.copy == nil {
		sim.crash(i, crashOptions{downtime: randomDuration(r, 0, time.Second)})
		h.copy = &diskCopy{}
	}
}

// takeOldCopy copies a disk, and stops so many other voters that they are a quorum together with the copy.
func (sim *simulator) takeOldCopy(i int, r *rand.Rand) {
	h := sim.hosts[i]
	if !sim.isCurrentVoter(i) || h.copy != nil {
		return
	}
	old, m := h.disk.Store.Clone(), sim.checker.newestEpoch().members
	age := randomDuration(r, 200*time.Millisecond, 2*time.Second)
	others := slices.DeleteFunc(slices.Clone(m.Voters), func(id epaxos.ReplicaID) bool { return id == replicaOf(i) })
	for _, id := range others[:m.SlowQuorum()-1] {
		if sim.hosts[hostOf(id)].node != nil {
			sim.crash(hostOf(id), crashOptions{downtime: age + time.Millisecond})
		}
	}
	sim.schedule(age, func() { sim.restoreOldCopy(i, old, m.Epoch) })
}

// restoreOldCopy starts a replica on an old copy, while all that could tell are down.
func (sim *simulator) restoreOldCopy(i int, old *memstore.Store, epoch epaxos.Epoch) {
	h, c := sim.hosts[i], &sim.checker
	knowsMore := func(id epaxos.ReplicaID) bool { return c.peerLogPositions[hostOf(id)][replicaOf(i)] > old.LastGroup() }
	if !sim.faultsActive || !sim.isCurrentVoter(i) || c.diskEpoch[i] != epoch || !sim.mayLose(i) ||
		!slices.ContainsFunc(c.newestEpoch().members.Voters, knowsMore) {
		return
	}
	sim.tracef("r%d gets a copy that ends at group %d", replicaOf(i), old.LastGroup())
	sim.report.OldCopies++
	sim.crash(i, crashOptions{})
	for j, other := range sim.hosts {
		if other.node != nil {
			sim.crash(j, crashOptions{downtime: 2 * time.Second})
		}
	}
	old.SetFull(false)
	h.disk = newDisk(old)
	h.copy = &diskCopy{isOld: true, epoch: epoch}
	h.wipeFault = &activeFault{}
	delete(c.reportedPositions, i)
	c.epoch(epoch).finalPrefix[i] = c.durablyExecuted(i, epoch).Clone() // the others have relied on it
	c.durableRecords[i] = nil
	c.peerLogPositions[i] = nil
	c.effects.forHost(i).order = nil
	c.reloadDisk(i, h.disk)
}

// confirmCopy returns Config.ConfirmCopy for a host.
func (sim *simulator) confirmCopy(i int) func() error {
	h := sim.hosts[i]
	if h.copy == nil {
		return nil
	}
	return func() error {
		if h.copy.isOld && sim.checker.diskEpoch[i] == h.copy.epoch {
			sim.failf("durability", "r%d ends its probation on an old copy of its disk", replicaOf(i))
		}
		sim.report.ConfirmedCopies++
		h.copy = nil
		return nil
	}
}

// settleCopies does what docs/operations.md says if a copy waits for a voter that is gone for good: it vouches for a
// complete copy, and gives up an old one. All other copies must end their probation by themselves.
func (sim *simulator) settleCopies() {
	isLost := func(m wire.Member) bool { return sim.hosts[hostOf(m.Replica)].lost }
	for i, h := range sim.hosts {
		if h.node == nil || h.copy == nil || !slices.ContainsFunc(h.node.VotersYetToConfirmCopy(), isLost) {
			continue
		}
		sim.crash(i, crashOptions{downtime: -1})
		if h.copy.isOld {
			sim.markLost(i, "its disk is an old copy")
			continue
		}
		h.copy = nil
		sim.start(i)
	}
	if slices.ContainsFunc(sim.hosts, func(h *host) bool { return h.node != nil && h.copy != nil }) {
		sim.schedule(operatorDelay, sim.settleCopies)
	}
}
