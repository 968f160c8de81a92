package graph

import "github.com/epaxos/epaxos/epaxos"

// Before a command or a read overtakes a sequence, it is compared with all commands in it. One user can make a sequence
// thousands long, so we compare with a whole run of consecutive commands at once.

const (
	runLengthMin   = 8       // fewer commands are compared one by one
	runAccessesMax = 4 << 10 // limits the time for indexing a run
)

// runIndex holds the accesses of a run, including those of its commands that have been executed since. A run stays
// together, because sequences are only concatenated and only lose their first vertex.
type runIndex struct {
	footprint   epaxos.FootprintIndex
	accessCount int
}

// firstRun returns the number of vertices in the run with which a part of a sequence begins, and indexes it if it is new
// and long enough. It also returns the number of accesses that it has indexed. The part must not be empty.
func firstRun(vertices []Vertex) (length, indexedAccesses int) {
	if vertices[0].run != nil {
		return vertices[0].restOfRun, 0
	}
	accessCount := 0
	for _, v := range vertices {
		if v.run != nil || accessCount+len(v.Command.Footprint) > runAccessesMax {
			break
		}
		length, accessCount = length+1, accessCount+len(v.Command.Footprint)
	}
	if length < runLengthMin {
		return max(length, 1), 0
	}
	all, run := make(epaxos.Footprint, 0, accessCount), &runIndex{accessCount: accessCount}
	for i := range vertices[:length] {
		all = append(all, vertices[i].Command.Footprint...)
		vertices[i].run, vertices[i].restOfRun = run, length-i
	}
	run.footprint = all.Index()
	return length, accessCount
}

// cutRun splits a part of a sequence after its first run. candidates is that run, or nil if its index shows that none of
// its commands interferes with a footprint of accessCount accesses. comparisons is the cost of this, in accesses.
func cutRun(vertices []Vertex, footprint *epaxos.FootprintIndex, accessCount int) (candidates, rest []Vertex, comparisons int) {
	length, comparisons := firstRun(vertices)
	candidates, rest = vertices[:length], vertices[length:]
	if run := vertices[0].run; run != nil {
		if comparisons += 1 + min(accessCount, run.accessCount); !run.footprint.Interferes(footprint) {
			candidates = nil
		}
	}
	return candidates, rest, comparisons
}
