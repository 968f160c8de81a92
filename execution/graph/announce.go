package graph

import "github.com/epaxos/epaxos/epaxos"

// announcedBytesMax limits the announcements of a column. It is enough for all windows of a user (rule U8) and for
// the backlog at which it is held (rule U17), but not for a replica that stays behind.
const announcedBytesMax = 8 << 20

// Announce adds a footprint that interferes with everything that the command of an unknown instance interferes with.
// Until Learn or Commit replace it, only the commands that interfere with it wait for this instance (rule X15).
// Announce has no effect if the instance is known, or if its column has too many announcements.
func (g *Graph) Announce(id epaxos.InstanceID, footprint epaxos.Footprint) {
	column, ok := g.columnOf(id)
	if !ok {
		return
	}
	c, bytes := &g.columns[column], announcedBytes(footprint)
	if c.vertexAt(id.Slot) != nil || c.announcedBytes+bytes > announcedBytesMax {
		return
	}
	c.announcedBytes += bytes
	g.addVertex(id, column, &epaxos.Command{Footprint: footprint}).announced = true
}

// announcedBytes estimates the memory for an announcement.
func announcedBytes(footprint epaxos.Footprint) int {
	const vertexBytes, accessBytes = 1024, 128
	return vertexBytes + len(footprint)*accessBytes + footprint.Size()
}
