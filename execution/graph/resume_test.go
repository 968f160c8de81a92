package graph

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

// Rule X10: a component must keep its order across a restart. The cycle 1.1 → 2.1 → 3.1 → 1.1 executes in the order of
// its IDs. Once 1.1 is executed, the rest is no longer a cycle, so a new search would put 3.1 before 2.1.
func TestResumeKeepsTheOrderOfAComponent(t *testing.T) {
	m := epaxos.NewMembership(1, 1, 2, 3)
	command := &epaxos.Command{Footprint: epaxos.Footprint{{Mode: epaxos.Write, Key: "k"}}}
	commitCycle := func(g *Graph) {
		for column, deps := range []epaxos.Dependencies{{0, 1, 0}, {0, 0, 1}, {1, 0, 0}} {
			g.Commit(m.ID(column, 1), command, deps)
		}
	}
	before := New(m)
	commitCycle(before)
	first := before.Pop().ID
	rest := before.RestOfComponent()
	if before.IsExecuted(rest[0]) || before.ConflictsExecuted(command.Footprint, epaxos.Dependencies{1, 1, 1}) {
		t.Error("violation of linearizability: the rest of the component counts as executed")
	}

	after := New(m)
	after.RestoreExecuted(first)
	if after.ResumeComponent(rest) == nil {
		t.Error("Resume accepts instances that are not committed")
	}
	commitCycle(after)
	require.NoError(t, after.ResumeComponent(rest))
	if got := []epaxos.InstanceID{after.Pop().ID, after.Pop().ID}; !slices.Equal(got, rest) || after.Pop() != nil {
		t.Errorf("violation of order: %v after the restart, %v without it", got, rest)
	}
}

// Programs of level 1 execute several components in turns, and save the rests of all.
func TestResumeAcceptsTheRestsOfSeveralComponents(t *testing.T) {
	g := New(threeVoters())
	for i, key := range []string{"a", "b"} {
		command, slot := &epaxos.Command{Footprint: epaxos.Footprint{{Mode: epaxos.Write, Key: key}}}, epaxos.Slot(1+i)
		g.RestoreExecuted(id(1, 1+i))
		g.Commit(id(2, 1+i), command, epaxos.Dependencies{0, 0, slot})
		g.Commit(id(3, 1+i), command, epaxos.Dependencies{slot, 0, 0})
	}
	require.NoError(t, g.ResumeComponent([]epaxos.InstanceID{id(2, 2), id(3, 2), id(2, 1), id(3, 1)}))
	require.Equal(t, id(2, 1), g.Pop().ID)
	require.Equal(t, []epaxos.InstanceID{id(3, 1), id(2, 2), id(3, 2)}, g.RestOfComponent())
}
