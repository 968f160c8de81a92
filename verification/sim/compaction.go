package sim

import (
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/internal/wire"
)

// These functions check that replicas do not delete too much, and that their logs still contain what is needed after a
// restart (docs/internals/protocol, rules K3 to K7).

// executedByAll reports whether all voters have durably executed an instance. In this case a later command does not
// need to depend on it (rule K4), so we do not check visibility.
func (c *checker) executedByAll(id epaxos.InstanceID) bool {
	m := c.members(id.Epoch)
	column, votes := m.Column(id.Replica)
	for _, voter := range m.Voters {
		executed := c.durablyExecuted(hostOf(voter), id.Epoch)
		if !votes || executed == nil || !executed.Covers(column, id.Slot) {
			return false
		}
	}
	return true
}

// prefixExecutedByAll reports whether every voter of an epoch has durably executed all instances up to a vector.
func (c *checker) prefixExecutedByAll(e epaxos.Epoch, vector epaxos.Dependencies) bool {
	none := make(epaxos.Dependencies, len(vector))
	for _, voter := range c.members(e).Voters {
		executed := c.durablyExecuted(hostOf(voter), e)
		if executed == nil {
			executed = none
		}
		if !executed.CoversAll(vector) {
			return false
		}
	}
	return true
}

func (c *checker) gossipNotDurable(host int, m *epaxos.Gossip) string {
	switch executed := c.durablyExecuted(host, m.Epoch); {
	case !executed.CoversAll(m.Executed):
		return "the sender has only durably executed " + c.members(m.Epoch).FormatDeps(executed)
	case !c.prefixExecutedByAll(m.Epoch, m.Stable):
		return "some replicas have not executed its stable prefix"
	}
	return ""
}

// checkTruncation checks a group that deletes older ones.
func (c *checker) checkTruncation(host int, g *wire.Group, dropped int) *Violation {
	c.sim.report.GroupsTruncated += dropped
	switch {
	case dropped > 0 != (g.Truncated != nil):
		return violationf("durability", "r%d deletes %d groups, but records %v as truncated",
			c.replicaID(host), dropped, g.Truncated)
	case g.Truncated != nil && (g.Epoch != c.diskEpoch[host] || !c.prefixExecutedByAll(g.Epoch, g.Truncated)):
		return violationf("durability", "r%d truncates %v, which some replicas have not durably executed",
			c.replicaID(host), g.Truncated)
	}
	return nil
}

// newlyExecuted returns the instances that are marked as executed for the first time. If a group deletes older ones, it
// must repeat all marks, as a prefix and as single instances above it.
func newlyExecuted(h *hostEffects, g *wire.Group) []epaxos.InstanceID {
	m := h.members
	if g.Truncated == nil {
		return g.Executed
	}
	var fresh []epaxos.InstanceID
	for column, top := range g.ExecutedPrefix {
		for slot := h.executedPrefix[column] + 1; slot <= top; slot++ {
			if id := m.ID(column, slot); !h.markedExecuted[id] {
				fresh = append(fresh, id)
			}
		}
	}
	for _, id := range g.Executed {
		if !h.markedExecuted[id] {
			fresh = append(fresh, id)
		}
	}
	return fresh
}

// replayGroup adds the marks of the next group of a log if it belongs to this epoch.
func (h *hostEffects) replayGroup(g *wire.Group) {
	if g.Truncated != nil && g.Epoch != h.members.Epoch {
		return
	}
	for _, id := range newlyExecuted(h, g) {
		if id.Epoch == h.members.Epoch {
			h.addMark(executedMark{id: id})
		}
	}
	if g.Truncated != nil {
		h.truncated = g.Truncated
	}
}

// checkLogAfterCrash compares a log after a crash with the records that were durable before. All marks must still be
// there, and all records above the truncated prefix must be complete.
func (c *checker) checkLogAfterCrash(
	host int, before map[epaxos.InstanceID]epaxos.Record, log *hostEffects,
) *Violation {
	for _, id := range c.effects.forHost(host).order {
		if !log.markedExecuted[id] {
			return violationf("durability", "r%d has lost the mark that it executed %v", c.replicaID(host), id)
		}
	}
	m := log.members
	var lost *epaxos.Record
	for id, old := range before {
		// The order of a map is random, so we report the smallest violation to keep the run deterministic.
		column, _ := m.Column(id.Replica)
		now := c.durableRecords[host][id]
		whole := now.Phase >= old.Phase && !now.Promised.Less(old.Promised) && !now.Accepted.Less(old.Accepted) &&
			(now.Command != nil || old.Command == nil) && (now.Initial != nil || old.Initial == nil)
		if !whole && id.Epoch == m.Epoch && !log.truncated.Covers(column, id.Slot) &&
			(lost == nil || id.Compare(lost.ID) < 0) {
			lost = &old
		}
	}
	if lost == nil {
		return nil
	}
	return violationf("durability", "r%d had %v on its disk, and now has %v", c.replicaID(host),
		m.FormatRecord(c.replicaID(host), *lost), m.FormatRecord(c.replicaID(host), c.durableRecords[host][lost.ID]))
}

// checkPeerLogPositionsRetained checks that a replica still knows the positions of its peers' logs.
func (c *checker) checkPeerLogPositionsRetained(host int, heard map[epaxos.ReplicaID]uint64) *Violation {
	for _, id := range c.members(c.diskEpoch[host]).Voters {
		if now := c.peerLogPositions[host][id]; now < heard[id] {
			return violationf("durability", "r%d knew group %d of r%d, and now only %d", c.replicaID(host), heard[id], id, now)
		}
	}
	return nil
}

// checkInitialStateReleased checks that a replica has released the initial state of the epoch after all voters have
// begun it (rule M9).
func (c *checker) checkInitialStateReleased(host int) *Violation {
	for _, voter := range c.newestEpoch().members.Voters {
		if !c.sim.isCurrentVoter(hostOf(voter)) {
			return nil
		}
	}
	if group := c.sim.hosts[host].disk.Held(); group != 0 {
		return violationf("boundedness", "r%d still keeps the initial state of its epoch, of group %d", c.replicaID(host),
			group)
	}
	return nil
}

// checkIdleLogIsTruncated checks that an idle replica has truncated all executed instances, except for a short log that
// is not worth a deletion.
func (c *checker) checkIdleLogIsTruncated(host int) *Violation {
	for _, voter := range c.newestEpoch().members.Voters {
		if c.sim.hosts[hostOf(voter)].lost {
			return nil // the others keep everything that it has missed
		}
	}
	h := c.sim.hosts[host]
	w, usage := h.core.Watermarks(), h.disk.Store.Usage()
	setting := c.sim.setup.compaction
	most := uint64(setting.GroupsMin + 2*setting.SegmentGroups + 2)
	if kept := usage.LastGroup + 1 - usage.FirstGroup; !w.Truncated.Equal(h.core.HighestSlots()) || kept > most {
		return violationf("boundedness", "r%d is idle with %v of %v truncated and %d groups, at most %d", c.replicaID(host),
			w.Truncated, h.core.HighestSlots(), kept, most)
	}
	return nil
}

// checkIndexTruncation checks at the end of a run that all executed instances can be truncated. This must not change
// the dependencies that the conflict index returns above the watermark, and nothing must be kept below it. If we create
// a new graph at this point, it must have nothing to execute.
func (c *checker) checkIndexTruncation(host int) *Violation {
	h := c.sim.hosts[host]
	executed := h.order.Executed()
	half := executed.Clone()
	for column := range half {
		half[column] /= 2
	}
	half.Raise(h.core.Watermarks().Truncated) // this much is already truncated
	commands := c.newestEpoch().visibility.allDecisions
	var before [][]epaxos.ColumnSlot
	for _, d := range commands {
		before = append(before, h.conflictIndex.Above(d.Command.Footprint, half))
	}
	for range 2 { // the first call may only finish a sweep that is in progress
		for !h.conflictIndex.Truncate(half, 16) {
			continue
		}
	}
	for i, d := range commands {
		if after := h.conflictIndex.Above(d.Command.Footprint, half); !slices.Equal(before[i], after) {
			return violationf("boundedness", "r%d truncates up to %v, and then %v has the dependencies %v instead of %v",
				c.replicaID(host), half, d.ID, after, before[i])
		}
	}
	for !h.conflictIndex.Truncate(executed, 16) {
		continue
	}
	everything := epaxos.Footprint{{Mode: epaxos.Everything}}
	if n := h.conflictIndex.Weight(); n > 0 || len(h.conflictIndex.Above(everything, nil)) > 0 {
		return violationf("boundedness", "r%d has truncated all executed instances, but its index has %d keys",
			c.replicaID(host), n)
	}
	graph := graph.New(c.newestEpoch().members)
	graph.RestorePrefix(executed)
	for _, d := range commands {
		graph.Learn(d.ID, d.Command)
		graph.Commit(d.ID, d.Command, d.Deps)
	}
	if graph.Pending() > 0 || graph.Pop() != nil || !graph.Executed().Equal(executed) {
		return violationf("boundedness", "a graph that begins after %v has something to execute", executed)
	}
	return nil
}
