package lincheck

import (
	"fmt"
	"slices"
	"strings"
)

// describeCycle describes a short cycle of the graph. It returns an empty string if there is none.
func (o *precedenceGraph) describeCycle() string {
	var shortest []int
	for _, component := range o.components() {
		if len(component) < 2 {
			continue
		}
		if c := o.findShortCycle(component); shortest == nil || len(c) < len(shortest) {
			shortest = c
		}
	}
	if shortest == nil {
		return ""
	}
	return o.explainCycle(shortest)
}

// components returns the strongly connected components, using Tarjan's algorithm. We can't use recursion, because
// long histories would overflow the stack.
func (o *precedenceGraph) components() [][]int {
	const unseen = 0
	index, low := make([]int, o.nodeCount), make([]int, o.nodeCount)
	onStack := make([]bool, o.nodeCount)
	var stack []int
	var all [][]int
	type searchFrame struct{ node, edge int }
	count := 0
	for root := range o.nodeCount {
		if index[root] != unseen {
			continue
		}
		path := []searchFrame{{root, 0}}
		for len(path) > 0 {
			at := &path[len(path)-1]
			if at.edge == 0 && index[at.node] == unseen {
				count++
				index[at.node] = count
				low[at.node] = count
				onStack[at.node] = true
				stack = append(stack, at.node)
			}
			if at.edge < len(o.edges[at.node]) {
				to := o.edges[at.node][at.edge].to
				at.edge++
				if index[to] == unseen {
					path = append(path, searchFrame{to, 0})
				} else if onStack[to] {
					low[at.node] = min(low[at.node], index[to])
				}
				continue
			}
			path = path[:len(path)-1]
			if len(path) > 0 {
				parent := path[len(path)-1].node
				low[parent] = min(low[parent], low[at.node])
			}
			if low[at.node] == index[at.node] {
				begin := len(stack)
				for onStack[at.node] {
					begin--
					onStack[stack[begin]] = false
				}
				all = append(all, slices.Clone(stack[begin:]))
				stack = stack[:begin]
			}
		}
	}
	return all
}

// cycleStartNodesMax limits the number of nodes of a component from which we search for a short cycle.
const cycleStartNodesMax = 64

// findShortCycle returns a cycle of the component with few operations, starting with an operation.
func (o *precedenceGraph) findShortCycle(component []int) []int {
	s := cycleSearch{
		precedenceGraph: o, inComponent: make([]bool, o.nodeCount), predecessor: make([]int, o.nodeCount),
		lastSearchID: make([]int, o.nodeCount),
	}
	for _, node := range component {
		s.inComponent[node] = true
	}
	slices.Sort(component) // operations first, in a deterministic order
	var best []int
	limit := len(component)
	for _, from := range component[:min(len(component), cycleStartNodesMax)] {
		if from >= len(o.operations) {
			break
		}
		if c := s.cycleThrough(from, limit); c != nil {
			best, limit = c, o.countOperations(c)-1
		}
	}
	return best
}

// cycleSearch contains the state of several breadth-first searches, so that they can share memory.
type cycleSearch struct {
	*precedenceGraph
	inComponent  []bool
	predecessor  []int
	lastSearchID []int // number of the last search that visited the node
	searchID     int
}

// cycleThrough returns a shortest path from a node back to itself with at most the given number of operations, or nil.
// Only operations count as steps, and not the instants of addRealTimeEdges.
func (s *cycleSearch) cycleThrough(from, limit int) []int {
	s.searchID++
	level, next := []int{from}, []int(nil)
	for depth := 1; len(level) > 0 && depth <= limit; depth++ {
		for i := 0; i < len(level); i++ {
			for _, e := range s.edges[level[i]] {
				if e.to == from {
					return s.path(from, level[i])
				}
				if s.lastSearchID[e.to] == s.searchID || !s.inComponent[e.to] {
					continue
				}
				s.lastSearchID[e.to], s.predecessor[e.to] = s.searchID, level[i]
				if e.to < len(s.operations) {
					next = append(next, e.to)
				} else {
					level = append(level, e.to)
				}
			}
		}
		level, next = next, level[:0]
	}
	return nil
}

func (s *cycleSearch) path(from, end int) []int {
	nodes := []int{end}
	for end != from {
		end = s.predecessor[end]
		nodes = append(nodes, end)
	}
	slices.Reverse(nodes)
	return nodes
}

// countOperations returns the number of operations in a cycle.
func (o *precedenceGraph) countOperations(cycle []int) int {
	count := 0
	for _, node := range cycle {
		if node < len(o.operations) {
			count++
		}
	}
	return count
}

// explainCycle lists the operations of a cycle, one on each line, with the reason for their order.
func (o *precedenceGraph) explainCycle(cycle []int) string {
	var text strings.Builder
	text.WriteString("each of these operations must precede the next, and the last must precede the first\n")
	for i, node := range cycle {
		to := cycle[(i+1)%len(cycle)]
		e := o.edgeBetween(node, to)
		if node < len(o.operations) || e.kind != edgeRealTime {
			fmt.Fprintf(&text, "  %s\n", o.describeNode(node))
		}
		if node >= len(o.operations) && e.kind == edgeRealTime {
			continue // one of a chain of instants
		}
		switch e.kind {
		case edgeWriteWrite:
			fmt.Fprintf(&text, "    wrote version %d of %q, which the next overwrote\n", e.version, e.key)
		case edgeWriteRead:
			fmt.Fprintf(&text, "    wrote version %d of %q, which the next read\n", e.version, e.key)
		case edgeReadWrite:
			fmt.Fprintf(&text, "    read version %d of %q, which the next overwrote\n", e.version, e.key)
		case edgeRealTime:
			text.WriteString("    returned before the next was called\n")
		}
	}
	return text.String()
}

func (o *precedenceGraph) edgeBetween(from, to int) edge {
	for _, e := range o.edges[from] {
		if e.to == to {
			return e
		}
	}
	return edge{}
}
