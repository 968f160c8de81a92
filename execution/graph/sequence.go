package graph

import (
	"cmp"
	"math"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
)

// sequence holds ordered components, which must execute one after the other. Commands in different sequences do not
// interfere, so sequences can take turns (rule X13).
type sequence struct {
	user     string   // the search queue whose commands it mainly holds
	vertices []Vertex // never empty
	hadTurn  bool     // whether Peek has returned one of them since the sequence was last moved to the end
	// executedBytes estimates the commands that the array of vertices still keeps in memory before its first element.
	executedBytes int
}

// dropFirst removes the first of several vertices. The caller of Pop still uses it, so we cannot clear it. Instead, we
// copy the others when that takes little time compared to the executed commands.
func (s *sequence) dropFirst() {
	const executedBytesPerCopy = 1 << 10
	s.executedBytes += s.vertices[0].Command.Size()
	if s.vertices = s.vertices[1:]; s.executedBytes > executedBytesPerCopy*len(s.vertices) {
		s.vertices, s.executedBytes = slices.Clone(s.vertices), 0
	}
}

const (
	// sequenceRefillMax is the length of a user's sequence from which Yield orders no further commands for it.
	sequenceRefillMax = 64
	// These limit the accesses that are compared between sequences, each of which takes up to 100 ns.
	comparisonsPerYield     = 32 << 10
	comparisonsPerSearchMax = 256 << 10
)

// Yield lets the commands of other users overtake those that are already ordered, unless they interfere. The caller
// should call it whenever it pauses although Peek or Search has more to do. Otherwise, a large component, a slow
// command or a long search delays all others.
func (g *Graph) Yield() {
	g.runWork = 0
	if len(g.sequences) > 0 || g.interrupted {
		g.orderEarly()
	}
	if len(g.sequences) == 0 {
		return
	}
	if first := g.sequences[0]; first.hadTurn {
		first.hadTurn = false
		g.sequences = append(slices.Delete(g.sequences, 0, 1), first)
	}
}

// orderEarly searches from the queue for a limited time. An account with long searches leaves the rest to the others.
func (g *Graph) orderEarly() {
	const slowAccountsMax = 3 // a user has two
	var slowAccounts []string
	mayOrder := func(e searchEntry) bool { return !slices.Contains(slowAccounts, e.user) && g.mayOrderEarly(e) }
	work := uint64(0)
	for comparisons := 0; comparisons < comparisonsPerYield && len(slowAccounts) < slowAccountsMax; comparisons++ {
		e, ok := g.searchQueue.Pop(mayOrder)
		if !ok {
			break
		}
		searched, compared := g.orderFrom(e)
		if work, comparisons = work+searched, comparisons+compared; work >= g.turnWork {
			slowAccounts, work = append(slowAccounts, e.user), 0
		}
	}
}

// DelaysOnly reports whether the result of Peek and all commands that wait behind it originate from this user. It
// returns false during a long backlog, in which Yield may not order the commands of others.
func (g *Graph) DelaysOnly(user string) bool {
	if len(g.sequences) == 0 || g.pendingCount > g.gaps.capacity {
		return false
	}
	s := &g.sequences[0]
	if slices.ContainsFunc(s.vertices, func(v Vertex) bool { return hasOtherUser(v.Command, user) }) {
		return false
	}
	// A full sequence also holds up its search queue.
	return len(s.vertices) < sequenceRefillMax || !awaitedByOtherUser(g.searchQueue.Items(s.user), user)
}

// awaitedByOtherUser reports whether a command of another user is among the entries, or waits for one of them, directly
// or not.
func awaitedByOtherUser(entries []searchEntry, user string) bool {
	var found []*vertex
	seen := map[*vertex]bool{} // a vertex can be listed several times
	add := func(v *vertex) {
		if !seen[v] {
			seen[v], found = true, append(found, v)
		}
	}
	for _, e := range entries {
		if v := e.vertex; v.state == queued && (len(v.waiters) > 0 || hasOtherUser(v.command, user)) {
			add(v)
		}
	}
	for i := 0; i < len(found); i++ {
		v := found[i]
		if hasOtherUser(v.command, user) {
			return true
		}
		for _, w := range v.waiters {
			if w.state == waiting && w.waitsFor == v {
				add(w)
			}
		}
	}
	return false
}

func hasOtherUser(c *epaxos.Command, user string) bool {
	return slices.ContainsFunc(c.Requests, func(r epaxos.Request) bool { return r.Originator() != user })
}

// mayOrderEarly reports whether Yield may search from a vertex of the search queue.
func (g *Graph) mayOrderEarly(e searchEntry) bool {
	total := 0
	for _, s := range g.sequences {
		if total += len(s.vertices); s.user == e.user && len(s.vertices) >= sequenceRefillMax {
			return false
		}
	}
	// Even the oldest entry overtakes the commands in the sequences, and each of these can become a gap.
	return g.mayOvertake(e) || total < g.gaps.capacity && g.isOldest(e)
}

// orderFrom searches from an entry that has left the search queue, and adds what it can order to a sequence. It returns
// the work for the search, and the number of accesses that it has compared between sequences.
func (g *Graph) orderFrom(e searchEntry) (work uint64, comparisons int) {
	v := e.vertex
	if v.hasEntry = v.state == queued; !v.hasEntry {
		return 0, 0
	}
	g.search(v)
	// An interrupted search keeps its place. Otherwise, the later ones would overtake it beyond the limit for gaps, and
	// would all have to skip the slots that are ordered above it.
	if v.hasEntry = v.state == queued; v.hasEntry {
		g.searchQueue.PushFront(e.user, e)
	}
	return g.searchCost.saved + g.searchCost.repeated, g.appendOrdered(e.user)
}

// appendOrdered moves newlyOrdered to the end of the user's sequence. The new commands must follow all that they
// interfere with, so it first joins the sequences that contain any. It returns the number of accesses compared.
func (g *Graph) appendOrdered(user string) (comparisons int) {
	added := g.newlyOrdered
	if len(added) == 0 {
		return 0
	}
	g.newlyOrdered = nil
	var joined []sequence
	at := -1 // the place of the first joined sequence that still waits for its turn, if there is one
	kept := g.sequences[:0]
	for _, s := range g.sequences {
		if s.user != user && !g.mayInterfere(s.vertices, added, &comparisons) {
			kept = append(kept, s)
			continue
		}
		if joined = append(joined, s); at < 0 || len(joined) == 2 && joined[0].hadTurn {
			at = len(kept)
		}
	}
	clear(g.sequences[len(kept):])
	if at < 0 {
		g.sequences = append(kept, sequence{user: user, vertices: added})
	} else {
		g.sequences = slices.Insert(kept, at, join(joined, sequence{user: user, vertices: added}))
	}
	return comparisons
}

// join concatenates independent sequences, and then last. One that has just had its turn follows the others, and
// otherwise shorter ones come first. The result belongs to the user of the longest part.
func join(parts []sequence, last sequence) sequence {
	all, longest := sequence{hadTurn: len(parts) == 1 && parts[0].hadTurn}, 0
	rank := func(s sequence) int {
		if s.hadTurn {
			return math.MaxInt
		}
		return len(s.vertices)
	}
	slices.SortStableFunc(parts, func(a, b sequence) int { return cmp.Compare(rank(a), rank(b)) })
	for _, s := range append(parts, last) {
		if len(s.vertices) > longest {
			all.user, longest = s.user, len(s.vertices)
		}
		if all.vertices == nil {
			all.vertices, all.executedBytes = s.vertices, s.executedBytes
		} else {
			all.vertices = append(all.vertices, s.vertices...)
		}
	}
	return all
}

// mayInterfere reports whether a command of one list interferes with one of the other, or whether it takes too many
// comparisons to rule this out.
func (g *Graph) mayInterfere(earlier, later []Vertex, comparisons *int) bool {
	for _, v := range later {
		for rest := earlier; len(rest) > 0; {
			if *comparisons > comparisonsPerSearchMax {
				return true
			}
			candidates, after, compared := g.nextCandidates(rest, v.footprint, len(v.Command.Footprint))
			rest, *comparisons = after, *comparisons+compared
			for _, w := range candidates {
				*comparisons += 1 + min(len(v.Command.Footprint), len(w.Command.Footprint))
				if v.footprint.Interferes(w.footprint) {
					return true
				}
			}
		}
	}
	return false
}
