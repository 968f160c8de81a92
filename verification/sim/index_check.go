package sim

import (
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
)

// checkIndexTruncation checks at the end of a run that all executed instances can be forgotten. This should not change the
// dependencies that the conflict index returns above the watermark, and nothing should be kept below it. If we create
// a new graph at this point, it should have nothing to execute.
func (c *checker) checkIndexTruncation(host int) *Violation {
	h := c.sim.hosts[host]
	executed := h.order.Executed()
	half := executed.Clone()
	for column := range half {
		half[column] /= 2
	}
	half.Raise(h.core.Watermarks().Truncated) // this much is already forgotten
	commands := c.newestEpoch().visibility.all
	var before [][]epaxos.Position
	for _, d := range commands {
		before = append(before, h.index.Above(d.Command.Footprint, half))
	}
	for range 2 { // the first call may only finish a sweep that is in progress
		for !h.index.Forget(half, 16) {
			continue
		}
	}
	for i, d := range commands {
		if after := h.index.Above(d.Command.Footprint, half); !slices.Equal(before[i], after) {
			return violationf("boundedness", "r%d forgets up to %v, and then %v has the dependencies %v instead of %v",
				c.id(host), half, d.ID, after, before[i])
		}
	}
	for !h.index.Forget(executed, 16) {
		continue
	}
	everything := epaxos.Footprint{{Mode: epaxos.Everything}}
	if n := h.index.Len(); n > 0 || len(h.index.Above(everything, nil)) > 0 {
		return violationf("boundedness", "r%d has forgotten all executed instances, but its index has %d keys", c.id(host), n)
	}
	graph := graph.New(c.newestEpoch().members)
	graph.RestorePrefix(executed)
	for _, d := range commands {
		graph.Learn(d.ID, d.Command)
		graph.Commit(d.ID, d.Command, d.Deps)
	}
	if graph.Pending() > 0 || graph.PopComponent() != nil || !graph.Executed().Equal(executed) {
		return violationf("boundedness", "a graph that begins after %v has something to execute", executed)
	}
	return nil
}
