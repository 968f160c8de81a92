package graph

import (
	"slices"

	"github.com/epaxos/epaxos/epaxos"
)

// frame is a vertex on the depth-first path, and the current position in its dependencies.
type frame struct {
	v      *vertex
	key    int         // current element of v.keys
	track  int         // current track of that key
	column int         // after the keys, the current column of wide vertices
	slot   epaxos.Slot // current slot in that column
}

// search orders root and all vertices that it depends on, component by component. If something is missing, all
// visited vertices that depend on it have to wait. This is Tarjan's algorithm without recursion, because the chains
// might be too long for the stack of a goroutine.
func (g *Graph) search(root *vertex) {
	g.round++
	if g.covered(root) {
		g.stack = append(g.stack, root)
		g.order(0)
		return
	}
	stopped := g.visit(root)
	for !stopped && len(g.path) > 0 {
		next := g.dependency(&g.path[len(g.path)-1])
		switch {
		case next == nil:
			g.leave()
		case g.stuck(next):
			g.wait(next)
			stopped = true
		default:
			stopped = g.visit(next)
		}
	}
	g.path = g.path[:0]
}

// covered reports whether all possible dependencies of v have already been ordered. This is the fast path.
func (g *Graph) covered(v *vertex) bool {
	for i := range g.columns {
		if at(v.deps, i) > g.columns[i].ordered {
			return false
		}
	}
	return true
}

// visit adds a vertex to the path. It returns true if the search has to be stopped because something is missing.
func (g *Graph) visit(v *vertex) (stopped bool) {
	if v.on != nil {
		v.delay.inherit(v.on.delay, g.now)
	}
	v.state, v.on, v.root = visiting, nil, root{}
	v.index = int32(len(g.stack))
	v.low = v.index
	g.stack = append(g.stack, v)
	g.path = append(g.path, frame{v: v})
	for i := range g.columns {
		if c := &g.columns[i]; at(v.deps, i) > c.known {
			c.gaps.push(v.deps[i], v)
			v.gap, v.state = true, waiting
			g.stack = g.stack[:len(g.stack)-1]
			v.delay = v.delay.begin(g.membership.ID(i, c.known+1), g.now)
			g.wait(v)
			return true
		}
	}
	if missing := g.nearest(v); missing != nil {
		g.wait(missing)
		return true
	}
	return false
}

// nearest only checks the latest dependency in each track, and returns one that is stuck. If we always started with
// the oldest dependency, thousands of vertices of a hot key might be waiting for the same instance. All of them would
// be woken as soon as it is executed, just to find that they have to wait for the next one.
func (g *Graph) nearest(v *vertex) *vertex {
	for i, k := range v.keys {
		for j := range k.tracks {
			t := &k.tracks[j]
			if t.mode.CommutesWith(v.command.Footprint[i].Mode) {
				continue
			}
			if w := t.highest(at(v.deps, t.column)); w != nil && w != v && g.stuck(w) {
				return w
			}
		}
	}
	return nil
}

// dependency returns the next dependency of the last vertex on the path that has not been visited yet, or nil if
// there is none. The low index of the vertex is updated with the dependencies that have already been visited.
func (g *Graph) dependency(f *frame) *vertex {
	v := f.v
	for ; f.key < len(v.keys); f.key, f.track = f.key+1, 0 {
		mode := v.command.Footprint[f.key].Mode
		for ; f.track < len(v.keys[f.key].tracks); f.track++ {
			t := &v.keys[f.key].tracks[f.track]
			if t.mode.CommutesWith(mode) {
				continue
			}
			limit := at(v.deps, t.column)
			if w := t.unseen(limit, g.round); w != nil {
				return w
			}
			v.low = min(v.low, t.lowest(limit))
		}
	}
	if g.wide == 0 {
		return nil
	}
	return g.wideDependency(f)
}

// wideDependency checks the dependencies that cannot be found by key. These are the vertices with a wide footprint.
// If v itself has a wide footprint, all vertices have to be checked.
func (g *Graph) wideDependency(f *frame) *vertex {
	v := f.v
	for ; f.column < len(g.columns); f.column, f.slot = f.column+1, 0 {
		for {
			w := g.candidate(f)
			if w == nil {
				break
			}
			f.slot = w.id.Slot
			if w == v || !v.command.Footprint.Interferes(w.command.Footprint) {
				continue
			}
			if w.state != visiting {
				return w // leave will update v.low
			}
			v.low = min(v.low, w.index)
		}
	}
	return nil
}

// candidate returns the next vertex after f.slot that might interfere, or nil if there are no more dependencies.
func (g *Graph) candidate(f *frame) *vertex {
	c := &g.columns[f.column]
	limit := at(f.v.deps, f.column)
	if !f.v.wide {
		if place := c.wide.after(f.slot); place < len(c.wide.vertices) {
			if w := c.wide.vertices[place]; w.id.Slot <= limit {
				return w
			}
		}
		return nil
	}
	for slot := max(f.slot, c.ordered) + 1; slot <= limit; slot++ {
		if w := c.at(slot); w.state < ordered {
			return w
		}
	}
	return nil
}

// leave removes the last vertex from the path. If no earlier vertex can be reached from it, it forms a component
// together with the vertices above it on the stack.
func (g *Graph) leave() {
	v := g.path[len(g.path)-1].v
	g.path = g.path[:len(g.path)-1]
	if v.low == v.index {
		g.order(int(v.index))
		return
	}
	parent := g.path[len(g.path)-1].v
	parent.low = min(parent.low, v.low)
}

// order removes a component from the graph and adds it to ready. The component begins at this position of the stack.
func (g *Graph) order(begin int) {
	component := g.stack[begin:]
	if len(component) > 1 {
		slices.SortFunc(component, func(a, b *vertex) int { return a.id.Compare(b.id) })
	}
	for _, v := range component {
		v.state = ordered
		g.ready = append(g.ready, Vertex{ID: v.id, Command: v.command, Delay: v.delay.end(g.now)})
		g.detach(v)
		g.columns[v.column].advance()
	}
	g.sizes = append(g.sizes, len(component))
	for i, v := range component {
		g.wake(v)
		component[i] = nil
	}
	g.stack = g.stack[:begin]
}

// wait makes all vertices on the stack wait for on, which is stuck. They all lead to the vertex that depends on it,
// so they cannot be executed before it.
func (g *Graph) wait(on *vertex) {
	end := on.root
	if on.missing() {
		end = root{v: on, freed: on.freed}
	}
	if on.state == undecided && !on.blocker {
		on.blocker = true
		if len(g.blockers) == cap(g.blockers) {
			g.dropDecided()
		}
		g.blockers = append(g.blockers, on)
	}
	missing := end.v.id
	if end.v.gap {
		missing = end.v.delay.Current
	}
	for i, v := range g.stack {
		v.state, v.on, v.root = waiting, on, end
		v.delay = v.delay.begin(missing, g.now)
		on.waiters = append(on.waiters, v)
		g.stack[i] = nil
	}
	g.stack = g.stack[:0]
}

// wake adds all vertices that are waiting for v to the queue.
func (g *Graph) wake(v *vertex) {
	for _, w := range v.waiters {
		if w.state == waiting && w.on == v {
			w.delay.inherit(v.delay, g.now)
			w.state, w.on, w.root = queued, nil, root{}
			g.queue.push(w)
		}
	}
	v.waiters = nil
}

// root is the missing vertex at the end of a chain. A vertex can be missing twice: first because it is undecided, and
// later because there is a gap in its dependencies. In between, the vertices that were waiting for it might have
// started to wait for something else. We must not confuse the two cases, because vertices could then wait for each
// other forever.
type root struct {
	v     *vertex
	freed int
}

// missing reports whether the vertex has been missing since root was created.
func (r root) missing() bool { return r.v != nil && r.v.freed == r.freed }

// missing reports whether v cannot be executed until the replica has received more messages.
func (v *vertex) missing() bool { return v.state == undecided || v.gap }

// stuck reports whether v is waiting for something missing, directly or through other vertices. A waiting vertex is
// not always stuck. The vertex that it is waiting for might be in the queue or on the current path by now, and might
// even depend on it. In this case, the search has to continue through it.
//
// The loop will end because waiting vertices form trees: a vertex only starts to wait for a stuck one, and the chain
// of a stuck vertex never contains a vertex of the current search.
func (g *Graph) stuck(v *vertex) bool {
	g.chain = g.chain[:0]
	for v.free != g.round {
		switch {
		case v.missing():
			g.mark(root{v: v, freed: v.freed})
			return true
		case v.state != waiting:
			g.mark(root{})
			return false
		case v.root.missing():
			g.mark(v.root)
			return true
		}
		g.chain = append(g.chain, v)
		v = v.on
	}
	g.mark(root{})
	return false
}

// mark stores the end of the chain in all its vertices, so that it does not have to be followed again.
func (g *Graph) mark(end root) {
	for i, v := range g.chain {
		v.root = end
		if end.v == nil {
			v.free = g.round
		}
		g.chain[i] = nil
	}
}
