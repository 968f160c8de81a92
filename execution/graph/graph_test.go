package graph

import (
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/epaxos/epaxos/epaxos"
)

// graphTest drives a graph in tests with generated instances. Most other tests are scripts in testdata.
type graphTest struct {
	t     *testing.T
	graph *Graph
}

func newGraphTest(t *testing.T) *graphTest { return &graphTest{t: t, graph: New(threeVoters())} }

func (s *graphTest) learn(replica, slot int, keys ...string) {
	s.graph.Learn(id(replica, slot), writeCommand(keys...))
}

func (s *graphTest) commit(replica, slot int, deps epaxos.Dependencies, keys ...string) {
	s.graph.Commit(id(replica, slot), writeCommand(keys...), deps)
}

// expectExecuted compares the commands that are executed now with a text like "1.1 [1.2 3.1]".
func (s *graphTest) expectExecuted(want string) {
	s.t.Helper()
	var components []string
	for c := s.graph.PopComponent(); c != nil; c = s.graph.PopComponent() {
		var ids []string
		for _, v := range c {
			ids = append(ids, v.ID.String())
		}
		text := strings.Join(ids, " ")
		if len(ids) > 1 {
			text = "[" + text + "]"
		}
		components = append(components, text)
	}
	if got := strings.Join(components, " "); got != want {
		s.t.Errorf("executed %q, want %q", got, want)
	}
}

// If a vertex in the middle of a visited list is ordered, its entry in lowestStackIndexUpTo must be removed as well. Otherwise,
// the later entries would no longer line up with their vertices.
func TestSlotListRemovesFromTheMiddle(t *testing.T) {
	var l slotList
	indexes := []int32{5, 9, 2, 7}
	for i, index := range indexes {
		l.insert(&vertex{id: id(1, 1+i), state: visiting, index: index})
	}
	if v := l.firstUnvisited(4, 1); v != nil {
		t.Fatalf("%v not seen", v.id)
	}
	l.remove(l.vertices[1])
	for slot, want := range map[epaxos.Slot]int32{1: 5, 2: 5, 3: 2, 4: 2} {
		if got := l.minStackIndex(slot); got != want {
			t.Errorf("lowest up to slot %d: %d, want %d", slot, got, want)
		}
	}
	l.remove(l.vertices[0])
	if got := l.minStackIndex(2); got != math.MaxInt32 {
		t.Errorf("lowest of nothing: %d", got)
	}
	l.remove(l.vertices[2])
	if got := l.minStackIndex(4); got != 2 || l.lastUpTo(4).id.Slot != 3 {
		t.Errorf("lowest of the last one: %d, want 2", got)
	}
}

// Instances of other epochs and of other replicas must be ignored, as well as slot 0.
func TestForeignInstancesAreIgnored(t *testing.T) {
	g := New(threeVoters())
	for _, foreign := range []epaxos.InstanceID{
		{Epoch: 2, Replica: 1, Slot: 1}, {Epoch: 1, Replica: 9, Slot: 1}, {Epoch: 1, Replica: 1},
	} {
		g.RestoreExecuted(foreign)
		g.Learn(foreign, writeCommand("k"))
		g.Commit(foreign, writeCommand("k"), epaxos.Dependencies{0, 0, 0})
		if g.PopComponent() != nil || g.IsExecuted(foreign) || g.Pending() != 0 {
			t.Errorf("%v was taken in", foreign)
		}
	}
}

// The memory of executed instances must be released, even if they span several pages and are executed in reverse order.
func TestMemoryIsReleased(t *testing.T) {
	const length = 5 * pageSlots
	s := newGraphTest(t)
	for slot := length; slot >= 1; slot-- {
		s.commit(1, slot, epaxos.Dependencies{epaxos.Slot(slot - 1), 0, 0}, "k")
		if slot%7 == 0 {
			s.expectExecuted("")
		}
	}
	if n := drain(s.graph); n != length {
		t.Fatalf("%d of %d executed", n, length)
	}
	c := &s.graph.columns[0]
	if c.executedUpTo != length || len(c.pages) > 1 || len(s.graph.keys.spaces[0]) != 0 || len(s.graph.executionQueue) != 0 {
		t.Errorf("executed %d, %d pages, %d keys kept", c.executedUpTo, len(c.pages), len(s.graph.keys.spaces[0]))
	}
	for slot := 1; slot <= length; slot++ {
		if !s.graph.IsExecuted(id(1, slot)) {
			t.Fatalf("1.%d was executed and is not known to be", slot)
		}
	}
	s.commit(1, 3, epaxos.Dependencies{0, 0, 0}, "k")
	s.expectExecuted("")
}

// RestorePrefix must remove the individual marks below the prefix.
func TestRestorePrefix(t *testing.T) {
	g := New(threeVoters())
	for _, slot := range []int{1, 2, pageSlots - 1, pageSlots, 3*pageSlots + 1, 3*pageSlots + 3} {
		g.RestoreExecuted(id(2, slot))
	}
	g.RestorePrefix(epaxos.Dependencies{0, 3 * pageSlots, 0})
	if got := g.Executed(); got[1] != 3*pageSlots+1 || len(g.columns[1].pages) != 1 {
		t.Errorf("executed %v with %d pages", got, len(g.columns[1].pages))
	}
	if !g.IsExecuted(id(2, 3*pageSlots+3)) || g.IsExecuted(id(2, 3*pageSlots+2)) {
		t.Error("marks above the prefix got lost")
	}
}

// The number of instances returned by Blockers must be limited, even if a vector contains a very high slot.
func TestBlockersAreBounded(t *testing.T) {
	s := newGraphTest(t)
	s.commit(2, 1, epaxos.Dependencies{1 << 40, 0, 0}, "k")
	s.expectExecuted("")
	blocked := s.graph.Blockers()
	if len(blocked) != unknownBlockersMax || blocked[0] != id(1, 1) {
		t.Errorf("Blocked returned %d instances, beginning with %v", len(blocked), blocked[0])
	}
}

// If every second command on a hot key is late, a late one must only cause a limited number of searches, even if
// thousands of commands are waiting.
func TestBacklogIsLinear(t *testing.T) {
	const size = 4000
	s := newGraphTest(t)
	for slot := 1; slot <= size; slot++ {
		s.learn(1, slot, "hot")
	}
	for first := 2; first >= 1; first-- {
		for slot := first; slot <= size; slot += 2 {
			s.commit(1, slot, epaxos.Dependencies{epaxos.Slot(slot - 1), 0, 0}, "hot")
			drain(s.graph)
		}
	}
	if s.graph.Pending() != 0 {
		t.Fatalf("%d pending", s.graph.Pending())
	}
	if s.graph.searchID > 3*size {
		t.Errorf("%d searches for %d commands", s.graph.searchID, size)
	}
}

// Since a peer can send any slot, the cost of ExecutedAbove must not depend on how high it is.
func TestExecutedAboveAFarSlot(t *testing.T) {
	m := epaxos.NewMembership(1, 1, 2, 3)
	g := New(m)
	far := m.ID(1, 1<<61)
	for _, id := range []epaxos.InstanceID{far, m.ID(1, 700), m.ID(1, 3)} {
		g.Commit(id, nil, make(epaxos.Dependencies, 3))
	}
	if got, want := g.ExecutedAbove(), []epaxos.InstanceID{m.ID(1, 3), m.ID(1, 700), far}; !slices.Equal(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

// PopComponent pops all commands up to the end of a component.
func (g *Graph) PopComponent() (component []Vertex) {
	for v := g.Pop(); v != nil; v = g.Pop() {
		component = append(component, *v)
		if v.Position == v.ComponentSize-1 {
			break
		}
	}
	return component
}
