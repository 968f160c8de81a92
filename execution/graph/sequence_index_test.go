package graph

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

// Rule X13: the time for overtaking a long component must not limit how many commands of others overtake it in a turn.
func TestManyCommandsOvertakeALongComponent(t *testing.T) {
	const length, quietCount = 3000, sequenceRefillMax
	write := func(user string, keys ...string) *epaxos.Command {
		c := &epaxos.Command{Requests: []epaxos.Request{{User: user}}}
		for _, key := range keys {
			c.Footprint = append(c.Footprint, epaxos.Access{Key: key, Mode: epaxos.Write})
		}
		return c
	}
	for _, isComponent := range []bool{false, true} {
		g := New(threeVoters())
		for slot := 1; slot <= length; slot++ {
			g.Commit(id(1, slot), write("busy", "hot", fmt.Sprint("busy", slot)), epaxos.Dependencies{length})
		}
		g.Pop()
		for slot := 1; slot <= quietCount; slot++ {
			command, deps := write("quiet", fmt.Sprint("quiet", slot), "quiet"), epaxos.Dependencies{0, epaxos.Slot(slot - 1)}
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

// The sequence loses vertices and is joined with others, some of which have runs, between the comparisons.
func TestRunsAgreeWithALinearSearch(t *testing.T) {
	for seed := range uint64(50) {
		random := rand.New(rand.NewPCG(seed, 0))
		keyCount := 10 << random.IntN(12)
		newVertex := func() Vertex {
			c := &epaxos.Command{}
			for range 1 + random.IntN(3) + random.IntN(30)/29*random.IntN(2*runAccessesMax)/(1+random.IntN(8)) {
				key := random.IntN(keyCount)
				a := epaxos.Access{Mode: epaxos.Read + epaxos.Mode(random.IntN(3)), Key: fmt.Sprintf("%05d", key)}
				if a.Range = random.IntN(20) == 0; a.Range {
					a.End = fmt.Sprintf("%05d", key+random.IntN(4))
				}
				c.Footprint = append(c.Footprint, a)
			}
			index := c.Footprint.Index()
			return Vertex{Command: c, footprint: &index}
		}
		check := func(s sequence) {
			v, found := newVertex(), 0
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
				candidates, rest, _ = cutRun(rest, v.footprint, len(v.Command.Footprint))
				found += countConflicts(candidates)
			}
			require.Equal(t, countConflicts(s.vertices), found, "violation of order: seed %d", seed)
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
