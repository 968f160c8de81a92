package sim

import (
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// A learner may have the last copy of a write, so the set of commands that its state includes must never shrink
// (docs/internals/protocol, rule M20). We take this set from the marks that the voters have saved, and not from what a
// source says about its state.

// savedStateID identifies the state of a replica after a group of its log.
type savedStateID struct {
	replica epaxos.ReplicaID
	group   uint64
}

// executedSet contains the instances of its epoch that a state includes.
type executedSet struct {
	epoch     epaxos.Epoch
	instances []epaxos.InstanceID
}

// learnerProgress remembers the executed set of each saved state.
type learnerProgress struct {
	setsByState map[savedStateID]executedSet
	newestSets  map[int]executedSet // by host
}

func newLearnerProgress() learnerProgress {
	return learnerProgress{setsByState: map[savedStateID]executedSet{}, newestSets: map[int]executedSet{}}
}

// checkLearnerProgress records the executed set of a disk after a save or a crash, and checks that of a learner. origin
// is that of the newest group, and may be nil.
func (c *checker) checkLearnerProgress(host int, d *disk, origin *wire.Origin) {
	if !c.sim.setup.hasEpochs() || c.sim.err != nil {
		return
	}
	p, epoch := &c.learners, c.diskEpoch[host]
	before, set := p.newestSets[host], executedSet{epoch: epoch}
	switch {
	case c.isVoter(host, epoch):
		set.instances = slices.Clip(c.effects.forHost(host).order)
	case origin != nil:
		set = p.setsByState[savedStateID{origin.Replica, origin.Group}]
		c.sim.failOn(c.checkSetHasNotShrunk(host, before, set))
		c.sim.failOn(c.checkExecutedSlots(host, origin.Executed, set))
	case before.epoch == epoch:
		set = before
	}
	p.newestSets[host] = set
	p.setsByState[savedStateID{replicaOf(host), d.LastGroup()}] = set
}

func (c *checker) checkSetHasNotShrunk(host int, before, after executedSet) *Violation {
	if before.epoch != after.epoch { // onDiskEpochChange checks that the epoch is a later one
		return nil
	}
	included := after.asMap()
	for _, id := range before.instances {
		if !included[id] && !c.isNoOp(id) {
			return violationf("durability", "the learner r%d had %v, and installs a state without it", replicaOf(host), id)
		}
	}
	return nil
}

// checkExecutedSlots checks that the slots which a learner has saved with a state are bounds of its executed set.
func (c *checker) checkExecutedSlots(host int, slots epaxos.ExecutedSlots, set executedSet) *Violation {
	members, included := c.members(set.epoch), set.asMap()
	for column, prefix := range slots.Prefix {
		for slot := epaxos.Slot(1); slot <= prefix; slot++ {
			if id := members.ID(column, slot); !included[id] && !c.isNoOp(id) {
				return violationf("durability", "the learner r%d saves that it has %v, but lacks it", replicaOf(host), id)
			}
		}
	}
	for _, id := range set.instances {
		if column, _ := members.Column(id.Replica); !slots.Highest.Covers(column, id.Slot) && !c.isNoOp(id) {
			return violationf("durability", "the learner r%d has %v, above its highest slots", replicaOf(host), id)
		}
	}
	return nil
}

func (c *checker) isNoOp(id epaxos.InstanceID) bool {
	decision := c.decisions[id]
	return decision != nil && decision.Command == nil
}

func (s executedSet) asMap() map[epaxos.InstanceID]bool {
	included := make(map[epaxos.InstanceID]bool, len(s.instances))
	for _, id := range s.instances {
		included[id] = true
	}
	return included
}
