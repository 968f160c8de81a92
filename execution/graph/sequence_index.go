package graph

import "github.com/epaxos/epaxos/epaxos"

// Before a command or a read overtakes a sequence, it is compared with all commands in it. One user can make a sequence
// thousands long, so comparisons divide it into runs of consecutive commands, and index each one. A run stays together,
// because sequences are only concatenated and only lose their first vertex.

const (
	runLengthMin = 8            // a shorter run has no index
	runWorkMax   = TurnWork / 4 // limits the time for indexing a run, and the keys that its index keeps in memory
)

// runIndex holds the accesses of a run, including those of its commands that have been executed since.
type runIndex struct {
	footprint   epaxos.FootprintIndex
	accessCount int
}

// comparisonCost is the cost of comparing footprints with sequences.
type comparisonCost struct {
	accesses     int    // the number of compared accesses
	indexWork    uint64 // for making runs, in the units of TurnWork
	indexWorkMax uint64 // once indexWork has reached this, further vertices stay outside of runs
}

// nextCandidates makes one step through the end of a sequence, and may make a run of its first vertices. It returns the
// vertices that the caller must compare with a footprint of accessCount accesses, and those for the next step. No other
// one interferes. vertices must not be empty.
func nextCandidates(
	vertices []Vertex, footprint *epaxos.FootprintIndex, accessCount int, cost *comparisonCost,
) (candidates, rest []Vertex) {
	first := &vertices[0]
	if first.restOfRun == 0 && len(vertices) >= runLengthMin && cost.indexWork < cost.indexWorkMax {
		cost.indexWork += makeRun(vertices)
	}
	length := max(first.restOfRun, 1)
	if index := first.runIndex; index != nil {
		if cost.accesses += 1 + min(accessCount, index.accessCount); !index.footprint.Interferes(footprint) {
			return nil, vertices[length:]
		}
	}
	return vertices[:length], vertices[length:]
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
	}
	for i := range length {
		vertices[i].runIndex, vertices[i].restOfRun = index, length-i
	}
	return work
}
