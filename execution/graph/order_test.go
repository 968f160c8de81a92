package graph

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/verification/longtest"
)

var seeds = longtest.SeedFlags()

// decisionSet is a possible result of the protocol: the initial command and the decision of each instance. If two
// commands interfere, at least one of them depends on the other.
type decisionSet struct {
	membership epaxos.Membership
	instances  []decision
}

func (h *decisionSet) newGraph() *Graph {
	return New(h.membership)
}

type decision struct {
	id             epaxos.InstanceID
	initialCommand *epaxos.Command
	noop           bool
	deps           epaxos.Dependencies
}

func (h *decisionSet) column(i int) int {
	column, _ := h.membership.Column(h.instances[i].id.Replica)
	return column
}

// dependsOn is a literal implementation of rule D2. No-ops are not dependencies.
func (h *decisionSet) dependsOn(i, j int) bool {
	return i != j && !h.instances[i].noop && !h.instances[j].noop && h.inDependencies(i, j)
}

// inDependencies reports whether j is included in the dependencies of i, regardless of the decision for j.
func (h *decisionSet) inDependencies(i, j int) bool {
	return h.instances[i].deps.Covers(h.column(j), h.instances[j].id.Slot) &&
		h.instances[i].initialCommand.Footprint.Interferes(h.instances[j].initialCommand.Footprint)
}

type workload struct {
	keyCount   int
	withRanges bool
	withNoops  bool
	slotsMax   int // maximum number of instances for each replica
	cycleOneIn int // if set, commands depend on earlier ones, and one in this many pairs also depends on each other
}

// randomSource generates random choices. It is either rapid, which is able to minimize a failure, or a plain generator
// for large histories.
type randomSource interface {
	pick(label string, low, high int) int
}

type rapidSource struct{ t *rapid.T }

func (s rapidSource) pick(label string, low, high int) int {
	return rapid.IntRange(low, high).Draw(s.t, label)
}

type seededSource struct{ *rand.Rand }

func (s seededSource) pick(_ string, low, high int) int { return low + s.IntN(high-low+1) }

// permutation returns a random permutation of 0 to n-1.
func permutation(from randomSource, n int) []int {
	order := make([]int, n)
	for i := range order {
		order[i] = i
	}
	for i := n - 1; i > 0; i-- {
		j := from.pick("permutation", 0, i)
		order[i], order[j] = order[j], order[i]
	}
	return order
}

func (w workload) drawDecisions(from randomSource) *decisionSet {
	h := &decisionSet{membership: threeVoters()}
	for replica := 1; replica <= 3; replica++ {
		for slot := range from.pick("slots", w.slotsMax/2, w.slotsMax) {
			h.instances = append(h.instances, decision{
				id: id(replica, slot+1),
				initialCommand: &epaxos.Command{
					Requests: []epaxos.Request{{User: fmt.Sprint(from.pick("user", 0, 2))}}, Footprint: w.drawFootprint(from),
				},
				noop: w.withNoops && from.pick("noop", 0, 5) == 0,
			})
		}
	}
	w.drawDependencies(from, h)
	return h
}

func (w workload) drawFootprint(from randomSource) epaxos.Footprint {
	modes := []epaxos.Mode{epaxos.Read, epaxos.Write, epaxos.Write, epaxos.Add}
	var footprint epaxos.Footprint
	for range from.pick("accesses", 0, 3) {
		a := epaxos.Access{
			Mode: modes[from.pick("mode", 0, len(modes)-1)],
			Key:  string(rune('a' + from.pick("key", 0, w.keyCount-1))),
		}
		if w.withRanges && from.pick("range", 0, 4) == 0 {
			a.Range, a.End = true, string(rune('a'+from.pick("end", 0, w.keyCount)))
		}
		if w.withRanges && from.pick("everything", 0, 12) == 0 {
			a = epaxos.Access{Mode: epaxos.Everything}
		}
		footprint = append(footprint, a)
	}
	return footprint
}

// drawDependencies draws the dependencies of all interfering pairs. Random ones are added, because voters may have seen
// more commands.
func (w workload) drawDependencies(from randomSource, h *decisionSet) {
	for i := range h.instances {
		v := &h.instances[i]
		if v.noop {
			continue
		}
		v.deps = make(epaxos.Dependencies, 3)
		// The leader is aware of its own earlier proposals.
		v.deps[h.column(i)] = v.id.Slot - 1
		if w.cycleOneIn == 0 && from.pick("surplus", 0, 1) == 1 {
			column := from.pick("column", 0, 2)
			if column != h.column(i) {
				v.deps[column] = epaxos.Slot(from.pick("upto", 0, w.countInstances(h, column)))
			}
		}
	}
	for i := range h.instances {
		for j := range i {
			if h.instances[i].noop || h.instances[j].noop || h.dependsOn(i, j) || h.dependsOn(j, i) ||
				!h.instances[i].initialCommand.Footprint.Interferes(h.instances[j].initialCommand.Footprint) {
				continue
			}
			w.drawPair(from, h, i, j)
		}
	}
}

// drawPair makes one or both of two instances depend on the other.
func (w workload) drawPair(from randomSource, h *decisionSet, i, j int) {
	direction := from.pick("sees", 1, 3)
	if w.cycleOneIn > 0 {
		direction = 1
		if h.instances[i].id.Slot+epaxos.Slot(from.pick("late", 0, 2)) < h.instances[j].id.Slot {
			direction = 2
		}
		if from.pick("both", 1, w.cycleOneIn) == 1 {
			direction = 3
		}
	}
	if direction&1 != 0 {
		h.addDependency(i, j)
	}
	if direction&2 != 0 {
		h.addDependency(j, i)
	}
}

func (w workload) countInstances(h *decisionSet, column int) int {
	n := 0
	for i := range h.instances {
		if h.column(i) == column {
			n++
		}
	}
	return n
}

func (h *decisionSet) addDependency(i, j int) {
	column := h.column(j)
	h.instances[i].deps[column] = max(h.instances[i].deps[column], h.instances[j].id.Slot)
}

// reachable computes the transitive closure of dependsOn, using a simple algorithm.
func (h *decisionSet) reachable() [][]bool {
	n := len(h.instances)
	reach := make([][]bool, n)
	for i := range reach {
		reach[i] = make([]bool, n)
		for j := range n {
			reach[i][j] = h.dependsOn(i, j)
		}
	}
	for k := range n {
		for i := range n {
			for j := range n {
				reach[i][j] = reach[i][j] || reach[i][k] && reach[k][j]
			}
		}
	}
	return reach
}

// mustPrecede reports whether i must be executed before j. This is the case if j depends on i but not the other way
// round. If they depend on each other, they are ordered by ID.
func (h *decisionSet) mustPrecede(reach [][]bool, i, j int) bool {
	if reach[i][j] != reach[j][i] {
		return reach[j][i]
	}
	return h.instances[i].id.Compare(h.instances[j].id) < 0
}

// executable returns the instances that must have been executed if only some instances are known and some are
// committed. This is the largest set of committed instances that contains all its dependencies.
func (r *orderChecker) executable() []bool {
	in := slices.Clone(r.committed)
	for changed := true; changed; {
		changed = false
		for i := range r.instances {
			if in[i] && !r.instances[i].noop && r.mustWait(i, in) {
				in[i], changed = false, true
			}
		}
	}
	return in
}

// mustWait reports whether i may depend on an instance that is not in the set.
func (r *orderChecker) mustWait(i int, in []bool) bool {
	for j := range r.instances {
		if i != j && !in[j] && r.mayDependOn(i, j) {
			return true
		}
	}
	return false
}

// mayDependOn reports whether j may be in the dependencies of i, by what the graph has been told about j.
func (r *orderChecker) mayDependOn(i, j int) bool {
	if r.known[j] {
		return r.inDependencies(i, j)
	}
	return r.instances[i].deps.Covers(r.column(j), r.instances[j].id.Slot)
}

// orderChecker adds the instances of a decisionSet to a graph in some order. The graph is checked after each step.
type orderChecker struct {
	*decisionSet
	graph     *Graph
	known     []bool
	committed []bool
	indexOf   map[epaxos.InstanceID]int // index of each instance
	order     []int                     // indexes of instances in execution order, without no-ops
	marked    []bool                    // whether TakeExecuted has returned each instance
}

func newOrderChecker(h *decisionSet) *orderChecker {
	n := len(h.instances)
	r := &orderChecker{
		decisionSet: h, graph: h.newGraph(), indexOf: make(map[epaxos.InstanceID]int),
		known: make([]bool, n), committed: make([]bool, n), marked: make([]bool, n),
	}
	for i := range h.instances {
		r.indexOf[h.instances[i].id] = i
	}
	return r
}

func (r *orderChecker) learn(i int) {
	r.graph.Learn(r.instances[i].id, r.instances[i].initialCommand)
	r.known[i] = true
}

func (r *orderChecker) commit(i int) {
	v := &r.instances[i]
	command := v.initialCommand
	if v.noop {
		command = nil
	}
	r.graph.Commit(v.id, command, v.deps)
	r.known[i], r.committed[i] = true, true
}

// execute takes the commands that the graph returns.
func (r *orderChecker) execute(t failer) {
	for component := r.graph.PopComponent(); component != nil; component = r.graph.PopComponent() {
		for _, vertex := range component {
			i := r.indexOf[vertex.ID]
			if vertex.Command != r.instances[i].initialCommand || r.instances[i].noop {
				t.Fatalf("%v executed with another command than decided", vertex.ID)
			}
			r.order = append(r.order, i)
		}
		if !slices.IsSortedFunc(component, func(a, b Vertex) int { return a.ID.Compare(b.ID) }) {
			t.Fatalf("component %v is not in the order of ids", component)
		}
	}
	for _, id := range r.graph.TakeExecuted() {
		if i := r.indexOf[id]; r.marked[i] {
			t.Fatalf("%v was executed twice", id)
		} else {
			r.marked[i] = true
		}
	}
}

// checkExecutedSet checks that the graph has executed exactly the instances that executable returns.
func (r *orderChecker) checkExecutedSet(t failer) {
	want := r.executable()
	pending := 0
	prefix := make(epaxos.Dependencies, r.membership.N())
	for i := range r.instances {
		v := &r.instances[i]
		if r.marked[i] != want[i] || r.graph.IsExecuted(v.id) != want[i] {
			t.Fatalf("%v executed: %t, marked: %t, want %t", v.id, r.graph.IsExecuted(v.id), r.marked[i], want[i])
		}
		if r.committed[i] && !want[i] {
			pending++
		}
		if column := r.column(i); want[i] && prefix[column] == v.id.Slot-1 {
			prefix[column] = v.id.Slot
		}
	}
	if got := r.graph.Pending(); got != pending {
		t.Fatalf("%d pending, want %d", got, pending)
	}
	if got := r.graph.Executed(); !got.Equal(prefix) {
		t.Fatalf("executed prefix %v, want %v", got, prefix)
	}
	r.checkBlockersAreNeeded(t, pending)
}

// checkBlockersAreNeeded checks that all blocked instances are missing and needed. If a command is pending, there must
// be at least one.
func (r *orderChecker) checkBlockersAreNeeded(t failer, pending int) {
	blocked := r.graph.Blockers()
	if pending > 0 != (len(blocked) > 0) {
		t.Fatalf("%d pending, blocked by %v", pending, blocked)
	}
	for n, id := range blocked {
		i := r.indexOf[id]
		if r.committed[i] || n > 0 && blocked[n-1].Compare(id) >= 0 {
			t.Fatalf("blocked by %v", blocked)
		}
		needed := false
		for j := range r.instances {
			needed = needed || r.committed[j] && !r.instances[j].noop && !r.marked[j] && r.mayDependOn(j, i)
		}
		if !needed {
			t.Fatalf("blocked by %v, but no command depends on it", id)
		}
	}
}

func (r *orderChecker) checkOrder(t failer, reach [][]bool) {
	for a, i := range r.order {
		for _, j := range r.order[a+1:] {
			interfere := r.instances[i].initialCommand.Footprint.Interferes(r.instances[j].initialCommand.Footprint)
			if interfere && !r.mustPrecede(reach, i, j) {
				t.Fatalf("violation of order: %v executed before %v", r.instances[i].id, r.instances[j].id)
			}
		}
	}
}

// failer is implemented by both *testing.T and *rapid.T.
type failer interface {
	Fatalf(format string, args ...any)
}

// Commands and decisions can arrive in any order. After each step, exactly the expected set must have been executed. In
// the end, the order of interfering commands must depend only on their decisions.
func TestOrderDoesNotDependOnArrival(t *testing.T) {
	workloads := []workload{
		{keyCount: 1, slotsMax: 4},
		{keyCount: 3, slotsMax: 6, withNoops: true},
		{keyCount: 4, slotsMax: 6, withNoops: true, withRanges: true},
		{keyCount: 2, slotsMax: 12, withNoops: true},
		{keyCount: 12, slotsMax: 10, withNoops: true, withRanges: true},
		{keyCount: 12, slotsMax: 10, withRanges: true, cycleOneIn: 4},
	}
	for _, w := range workloads {
		t.Run(fmt.Sprintf("%+v", w), func(t *testing.T) {
			rapid.Check(t, func(t *rapid.T) { checkArrivalOrders(t, rapidSource{t}, w) })
		})
	}
}

// The order must not depend on the arrival either if components have dozens of instances.
func TestOrderOfLargeComponents(t *testing.T) {
	for _, seed := range seeds(12, 60) {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			from := seededSource{rand.New(rand.NewPCG(seed, 0))}
			w := workload{keyCount: 3 + int(seed%13), slotsMax: 24, withNoops: seed%2 == 0, withRanges: seed%4 == 1}
			if seed%3 > 0 {
				w.cycleOneIn = 20 * int(seed%3)
			}
			checkArrivalOrders(t, from, w)
		})
	}
}

func checkArrivalOrders(t failer, from randomSource, w workload) {
	h := w.drawDecisions(from)
	reach := h.reachable()
	for range 3 {
		deliverShuffled(t, from, newOrderChecker(h), reach)
	}
	executeWithPauses(t, from, h, reach)
}

// deliverShuffled adds all instances in a random order. Some of them are learned before they are
// committed, and some are added twice.
func deliverShuffled(t failer, from randomSource, r *orderChecker, reach [][]bool) {
	lazy := from.pick("lazy", 0, 1) == 1
	for n, event := range permutation(from, 2*len(r.instances)) {
		if i := event / 2; event%2 == 0 {
			r.learn(i)
		} else {
			r.commit(i)
		}
		if lazy && n%3 != 0 {
			r.graph.Peek() // further instances arrive while commands are ordered and not executed
			continue
		}
		r.execute(t)
		r.checkExecutedSet(t)
	}
	r.execute(t)
	r.checkExecutedSet(t)
	if n := r.graph.Pending(); n != 0 {
		t.Fatalf("%d commands never executed", n)
	}
	r.checkOrder(t, reach)
	r.checkMemoryReleased(t)
}

// executeWithPauses pauses and restarts between commands (rule X10).
func executeWithPauses(t failer, from randomSource, h *decisionSet, reach [][]bool) {
	r := newOrderChecker(h)
	var committed []int
	step := func() {
		switch n := from.pick("step", 0, 9); {
		case n < 5:
			if v := r.graph.Pop(); v != nil {
				r.order = append(r.order, r.indexOf[v.ID])
			}
		case n < 9:
			r.graph.Peek()
		default:
			rest := r.graph.RestOfComponent()
			r.graph = h.newGraph()
			for _, i := range r.order {
				r.graph.RestoreExecuted(h.instances[i].id)
			}
			for _, i := range committed {
				r.commit(i)
			}
			if err := r.graph.ResumeComponent(rest); err != nil {
				t.Fatalf("%v", err)
			}
		}
	}
	for _, i := range permutation(from, len(h.instances)) {
		r.commit(i)
		committed = append(committed, i)
		step()
	}
	for range 3 * len(h.instances) {
		step()
	}
	r.execute(t)
	if n := r.graph.Pending(); n != 0 {
		t.Fatalf("%d commands never executed", n)
	}
	r.checkOrder(t, reach)
	r.checkMemoryReleased(t)
}

// checkMemoryReleased checks that the memory of all executed instances has been released.
func (r *orderChecker) checkMemoryReleased(t failer) {
	if keys := &r.graph.keys; len(keys.unindexed) != 0 || keys.unindexedAccesses != 0 {
		t.Fatalf("%d vertices with %d accesses are not indexed", len(keys.unindexed), keys.unindexedAccesses)
	}
	for i := range r.graph.keys.spaces {
		if n := len(r.graph.keys.spaces[i]); n != 0 {
			t.Fatalf("%d keys kept", n)
		}
	}
	for i := range r.graph.columns {
		if c := &r.graph.columns[i]; len(c.wideVertices.vertices) != c.wideVertices.head || len(c.gapWaiters) != 0 {
			t.Fatalf("column %d keeps %d wide vertices and %d gaps", i, len(c.wideVertices.vertices), len(c.gapWaiters))
		}
	}
}

// If a graph is restored after a restart, it must continue with the same order.
func TestOrderSurvivesRestart(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		h := workload{keyCount: 3, slotsMax: 6, withNoops: true, withRanges: true}.drawDecisions(rapidSource{t})
		reach := h.reachable()
		r := newOrderChecker(h)
		for _, i := range permutation(rapidSource{t}, len(h.instances)) {
			if rapid.IntRange(0, 7).Draw(t, "restart") == 0 {
				r.restart(t)
			}
			r.commit(i)
			r.execute(t)
			r.checkExecutedSet(t)
		}
		r.checkOrder(t, reach)
	})
}

// restart replaces the graph with a new one, which is restored from the executed marks and the log.
func (r *orderChecker) restart(t *rapid.T) {
	prefix := r.graph.Executed()
	r.graph = New(r.membership)
	if rapid.Bool().Draw(t, "prefix") {
		r.graph.RestorePrefix(prefix)
	}
	for _, i := range permutation(rapidSource{t}, len(r.instances)) {
		if r.marked[i] {
			r.graph.RestoreExecuted(r.instances[i].id)
		}
	}
	for i := range r.instances {
		if r.committed[i] {
			r.commit(i) // including executed instances, which it ignores
		}
	}
}
