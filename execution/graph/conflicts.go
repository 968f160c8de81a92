package graph

import "github.com/epaxos/epaxos/epaxos"

// ConflictsExecuted reports whether all instances up to a vector that interfere with a footprint are known and have
// been executed. The cost depends on the size of the footprint, and on the number of pending commands that are ordered
// or access ranges or everything, but not on the number of other commands.
func (g *Graph) ConflictsExecuted(footprint epaxos.Footprint, upTo epaxos.Dependencies) bool {
	// This cheap check comes first, because a read that is ahead of this replica repeats the call in every turn.
	for i := range g.columns {
		if slotAt(upTo, i) > g.columns[i].knownUpTo {
			return false // an unknown command may interfere
		}
	}
	behind, index := false, footprint.Index()
	for i := range g.columns {
		c, limit := &g.columns[i], slotAt(upTo, i)
		behind = behind || limit > c.executedUpTo
		if !behind || g.wideCount == 0 {
			continue
		}
		for _, v := range c.wideVertices.vertices[c.wideVertices.head:] {
			if v.id.Slot <= limit && v.footprint.Interferes(&index) {
				return false
			}
		}
	}
	if !behind {
		return true
	}
	if isWide(footprint) {
		return g.wideConflictsExecuted(&index, upTo)
	}
	for i := range footprint {
		k := g.keys.find(&footprint[i])
		if k == nil {
			continue
		}
		for j := range k.lists {
			t := &k.lists[j]
			if t.mode.CommutesWith(footprint[i].Mode) || t.head == len(t.vertices) {
				continue
			}
			if t.vertices[t.head].id.Slot <= slotAt(upTo, t.column) {
				return false
			}
		}
	}
	return g.orderedConflictsExecuted(&index, upTo)
}

// orderedConflictsExecuted is ConflictsExecuted for the ordered commands, which cannot be found by key any more.
func (g *Graph) orderedConflictsExecuted(footprint *epaxos.FootprintIndex, upTo epaxos.Dependencies) bool {
	for _, s := range g.sequences {
		for i := range s.vertices {
			v := &s.vertices[i]
			if column, _ := g.columnOf(v.ID); v.ID.Slot <= slotAt(upTo, column) && v.footprint.Interferes(footprint) {
				return false
			}
		}
	}
	return true
}

// wideConflictsExecuted is ConflictsExecuted for a footprint with a range or everything. It checks all pending commands
// up to the vector, because those that interfere cannot be found by key.
func (g *Graph) wideConflictsExecuted(footprint *epaxos.FootprintIndex, upTo epaxos.Dependencies) bool {
	for i := range g.columns {
		c := &g.columns[i]
		for slot := c.executedUpTo + 1; slot <= slotAt(upTo, i); slot++ {
			if v := c.vertexAt(slot); v.state < done && v.footprint.Interferes(footprint) {
				return false
			}
		}
	}
	return true
}
