package graph

import "github.com/epaxos/epaxos/epaxos"

// Before a command or a read overtakes a sequence, it is compared with all commands in it. One user can make a sequence
// thousands long, so comparisons divide it into runs of consecutive commands, and index each one. A run stays together,
// because sequences are only concatenated and only lose their first vertex.

const (
	runLengthMin = 8            // a shorter run has no index
	runWorkMax   = TurnWork / 4 // limits the time for indexing a run, and the keys that its index keeps in memory
)

// runIndex holds the accesses of a run of consecutive commands in a sequence, including those executed since.
type runIndex struct {
	footprint   epaxos.FootprintIndex
	accessCount int
}

// nextCandidates makes one step through the rest of a sequence, and may make a run of its first vertices. It returns
// the vertices that the caller must compare with a footprint of accessCount accesses, and those for the next step. No
// other one interferes. It also returns the number of accesses that it has compared. vertices must not be empty.
func (g *Graph) nextCandidates(
	vertices []Vertex, footprint *epaxos.FootprintIndex, accessCount int,
) (candidates, rest []Vertex, comparisons int) {
	first := &vertices[0]
	if first.restOfRun == 0 && len(vertices) >= runLengthMin && g.runWork < g.turnWork {
		g.runWork += makeRun(vertices)
	}
	length := max(first.restOfRun, 1)
	if index := first.runIndex; index != nil {
		if comparisons = 1 + min(accessCount, index.accessCount); !index.footprint.Interferes(footprint) {
			return nil, vertices[length:], comparisons
		}
	}
	return vertices[:length], vertices[length:], comparisons
}

// makeRun makes a run of the first vertices, and returns the work for this. The first one must not be in a run yet.
func makeRun(vertices []Vertex) (work uint64) {
	length, accessCount := 0, 0
	for _, v := range vertices {
		f := v.Command.Footprint
		added := uint64(sortWorkOf(f))
		if v.restOfRun > 0 || length > 0 && work+added > runWorkMax {
			break
		}
		length, accessCount, work = length+1, accessCount+len(f), work+added
	}
	var index *runIndex
	if length >= runLengthMin {
		all := make(epaxos.Footprint, 0, accessCount)
		for _, v := range vertices[:length] {
			all = append(all, v.Command.Footprint...)
		}
		index = &runIndex{footprint: all.Index(), accessCount: accessCount}
		index.footprint.Build()
	}
	for i := range length {
		vertices[i].runIndex, vertices[i].restOfRun = index, length-i
	}
	return work
}
