package graph

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

func writeOfUser(user string, keys ...string) *epaxos.Command {
	c := &epaxos.Command{Requests: []epaxos.Request{{User: user}}}
	for _, key := range keys {
		c.Footprint = append(c.Footprint, epaxos.Access{Key: key, Mode: epaxos.Write})
	}
	return c
}

// Rule X13: the time for overtaking a long component must not limit how many commands of others overtake it in a turn.
func TestManyCommandsOvertakeALongComponent(t *testing.T) {
	const length, quietCount = 3000, sequenceRefillMax
	for _, isComponent := range []bool{false, true} {
		g := New(threeVoters())
		for slot := 1; slot <= length; slot++ {
			g.Commit(id(1, slot), writeOfUser("busy", "hot", fmt.Sprint("busy", slot)), epaxos.Dependencies{length})
		}
		g.Pop()
		for slot := 1; slot <= quietCount; slot++ {
			command, deps := writeOfUser("quiet", fmt.Sprint("quiet", slot), "quiet"), epaxos.Dependencies{0, epaxos.Slot(slot - 1)}
			if isComponent {
				deps[1] = quietCount
			}
			g.Commit(id(2, slot), command, deps)
		}
		g.Yield()
		for slot := 1; slot <= quietCount; slot++ {
			require.Equal(t, id(2, slot), g.Pop().ID, "violation of progress: a command has not overtaken the component")
		}
	}
}

// Neither commands nor reads may index much in a turn, and the commands must overtake those that have no index yet.
func TestLongSequenceIsIndexedInParts(t *testing.T) {
	const length, quietCount = 2400, 6
	for _, size := range []struct{ keyCount, keyBytes int }{{120, 0}, {2, 2000}} {
		g := New(threeVoters())
		for slot := 1; slot <= length; slot++ {
			keys := []string{"hot"}
			for i := 1; i < size.keyCount; i++ {
				keys = append(keys, fmt.Sprint(slot, "/", i, strings.Repeat("x", size.keyBytes)))
			}
			g.Commit(id(1, slot), writeOfUser("busy", keys...), epaxos.Dependencies{length})
		}
		g.Pop()
		busy, before := g.sequences[0].vertices, 0
		wantOnePartIndexed := func() {
			work := 0
			for _, v := range busy {
				if v.runIndex != nil {
					work += sortWorkOf(v.Command.Footprint)
				}
			}
			require.Greater(t, work, before, "violation of progress: nothing is indexed")
			require.LessOrEqual(t, work-before, TurnWork+runWorkMax, "violation of boundedness: too much is indexed at once")
			before = work
		}
		require.True(t, g.ConflictsExecuted(epaxos.Footprint{{Key: "quiet", Mode: epaxos.Read}}, epaxos.Dependencies{length}))
		wantOnePartIndexed()
		for slot := 1; slot <= quietCount; slot++ {
			g.Commit(id(2, slot), writeOfUser("quiet", fmt.Sprint("quiet", slot)), nil)
		}
		g.Yield()
		wantOnePartIndexed()
		for slot := 1; slot <= quietCount; slot++ {
			require.Equal(t, id(2, slot), g.Pop().ID, "violation of progress: a command has not overtaken the component")
		}
	}
}

// The sequence loses vertices and is joined with others, some of which have runs, between the comparisons.
func TestRunsAgreeWithALinearSearch(t *testing.T) {
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		keyCount := 4 << random.IntN(14)
		newVertex := func() Vertex {
			c := &epaxos.Command{}
			for range random.IntN(4) + random.IntN(60)/59*random.IntN(runWorkMax/(1+random.IntN(8))*2) {
				key := random.IntN(keyCount)
				a := epaxos.Access{Mode: epaxos.Read + epaxos.Mode(random.IntN(3)), Key: fmt.Sprintf("%05d", key)}
				a.Space = epaxos.Space(random.IntN(3))
				if a.Range = random.IntN(10) == 0; a.Range && random.IntN(30) > 0 {
					a.End = fmt.Sprintf("%05d", max(0, key-1+random.IntN(6)))
				}
				c.Footprint = append(c.Footprint, a)
			}
			if random.IntN(300) == 0 {
				c.Footprint = append(c.Footprint, epaxos.Access{Mode: epaxos.Everything})
			}
			index := c.Footprint.Index()
			return Vertex{Command: c, footprint: &index}
		}
		check := func(s sequence) {
			v, found, g := newVertex(), 0, Graph{turnWork: random.Uint64N(100)}
			countConflicts := func(vertices []Vertex) (count int) {
				for _, w := range vertices {
					if w.footprint.Interferes(v.footprint) {
						count++
					}
				}
				return count
			}
			for rest := s.vertices; len(rest) > 0; {
				var candidates []Vertex
				candidates, rest, _ = g.nextCandidates(rest, v.footprint, len(v.Command.Footprint))
				found += countConflicts(candidates)
			}
			require.Equal(t, countConflicts(s.vertices), found, "violation of order: seed %d", seed)
			require.Equal(t, found > 0, g.mayInterfere(s.vertices, []Vertex{v}, new(int)), "violation of order: seed %d", seed)
		}
		all := sequence{vertices: []Vertex{newVertex()}}
		for range 20 {
			var part sequence
			for range 1 + random.IntN(3*runLengthMin) {
				part.vertices = append(part.vertices, newVertex())
			}
			if random.IntN(2) == 0 {
				check(part)
			}
			all = join([]sequence{all, part}, sequence{vertices: []Vertex{newVertex()}})
			for range random.IntN(len(all.vertices)) / 2 {
				all.dropFirst()
			}
			check(all)
			check(all)
		}
	}
}
