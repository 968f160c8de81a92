package graph

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

// The commands of different users must be executed in turns (rule X13).
func TestUsersTakeTurns(t *testing.T) {
	g := New(threeVoters())
	commit := func(replica, slot int, key string, deps epaxos.Dependencies, users ...string) {
		c := &epaxos.Command{Footprint: epaxos.Footprint{{Key: key, Mode: epaxos.Write}}}
		for _, user := range users {
			c.Requests = append(c.Requests, epaxos.Request{User: user})
		}
		g.Commit(id(replica, slot), c, deps)
	}
	for slot := 1; slot <= 4; slot++ {
		commit(1, slot, fmt.Sprint(slot), nil, "busy")
	}
	commit(2, 1, "3", epaxos.Dependencies{3}, "quiet")
	commit(3, 1, "other", nil, "busy", "quiet")
	var order []epaxos.InstanceID
	for v := g.Pop(); v != nil; v = g.Pop() {
		order = append(order, v.ID)
	}
	if got, want := fmt.Sprint(order), "[1.1 1.3 2.1 3.1 1.2 1.4]"; got != want {
		t.Errorf("executed %s, want %s", got, want)
	}
}

// A user who has left many gaps in the executed instances must stop overtaking (rule X13).
func TestLargeBacklogLeavesFewGaps(t *testing.T) {
	const backlog = 20 * gapsMax
	g := New(threeVoters())
	for slot := 1; slot <= backlog; slot++ {
		g.Commit(id(1, slot), &epaxos.Command{Requests: []epaxos.Request{{User: fmt.Sprint(slot%4 == 0)}}}, nil)
	}
	for range backlog / 2 {
		g.Pop()
	}
	if above := len(g.ExecutedAbove()); above > gapsMax {
		t.Errorf("%d instances are executed above a gap", above)
	}
}

// gapsMax is the gapCapacity of three voters.
const gapsMax = 4096

// However the commands that one user has in flight are scattered, those of another one overtake them.
func TestCommandsInFlightDoNotUseUpTheGaps(t *testing.T) {
	g := New(threeVoters())
	for slot := 1; slot < 2*epaxos.DefaultLimits().InFlight; slot += 2 {
		for replica := 1; replica <= 3; replica++ {
			g.Commit(id(replica, slot), &epaxos.Command{Requests: []epaxos.Request{{User: "stuck"}}}, nil)
			g.Commit(id(replica, slot+1), &epaxos.Command{Requests: []epaxos.Request{{User: "modest"}}}, nil)
			g.Peek()
			g.Yield()
			require.Equal(t, id(replica, slot+1), g.Pop().ID, "violation of progress")
		}
	}
}

func TestBurstDoesNotEndTheTurnsOfOthers(t *testing.T) {
	const backlog = 3 * gapsMax
	g := New(threeVoters())
	for slot := 1; slot <= backlog; slot++ {
		request := epaxos.Request{User: "greedy"}
		if slot > 2*gapsMax {
			request = epaxos.Request{OnBehalfOf: "greedy"}
		}
		g.Commit(id(1, slot), &epaxos.Command{Requests: []epaxos.Request{request}}, nil)
	}
	g.Commit(id(2, 1), &epaxos.Command{Requests: []epaxos.Request{{User: "modest"}}}, nil)
	for range 4 {
		if g.Pop().ID == id(2, 1) {
			return
		}
	}
	t.Error("violation of progress: a command waits behind the backlog of another user")
}

// A replica stays behind with the commands of one user. Another user overtakes them for as long as this lasts, because
// its gaps close again.
func TestLastingBacklogDoesNotEndTheTurnsOfOthers(t *testing.T) {
	const backlog, perTurn = 3 * gapsMax, 10
	g, slot := New(threeVoters()), 0
	commit := func(user string, count int) {
		for range count {
			slot++
			g.Commit(id(1, slot), &epaxos.Command{Requests: []epaxos.Request{{User: user}}}, nil)
		}
	}
	commit("greedy", backlog)
	for turn := range 2 * gapsMax {
		commit("greedy", perTurn-1)
		commit("modest", 1)
		g.Peek()
		g.Yield()
		for range perTurn {
			g.Pop()
		}
		require.True(t, g.IsExecuted(id(1, slot)), "violation of progress: the command waits in turn %d", turn)
	}
}

// Every other command of one user has waited for an undecided one, so this user has left more gaps than all may have.
func TestGapsOfOneUserLeaveRoomForOthers(t *testing.T) {
	g := New(threeVoters())
	write := func(user, key string) *epaxos.Command {
		return &epaxos.Command{Requests: []epaxos.Request{{User: user}}, Footprint: epaxos.Footprint{{Key: key, Mode: epaxos.Write}}}
	}
	g.Learn(id(2, 1), write("greedy", "0"))
	for slot := 1; slot <= 4*gapsMax; slot++ {
		g.Commit(id(1, slot), write("greedy", fmt.Sprint(slot%2)), epaxos.Dependencies{0, 1})
		g.Pop()
	}
	g.Commit(id(2, 1), nil, nil)
	g.Commit(id(3, 2), write("modest", "other"), nil)
	require.Contains(t, []epaxos.InstanceID{g.Pop().ID, g.Pop().ID}, id(3, 2), "violation of progress")
	g.Commit(id(3, 1), nil, nil)
	for g.Pop() != nil {
	}
	require.Zero(t, g.Pending())
	require.Equal(t, newGapTable(gapsMax), g.gaps, "violation of boundedness")
}

// After Yield, neither the commands nor the reads of a user wait for a component of another one (rule X13).
func TestUsersOvertakeAComponent(t *testing.T) {
	g := New(threeVoters())
	write := func(user, key string) *epaxos.Command {
		return &epaxos.Command{Requests: []epaxos.Request{{User: user}}, Footprint: epaxos.Footprint{{Key: key, Mode: epaxos.Write}}}
	}
	for slot := 1; slot <= 1000; slot++ {
		g.Commit(id(1, slot), write("busy", "hot"), epaxos.Dependencies{1000})
	}
	g.Pop()
	g.Commit(id(2, 1), write("quiet", "a"), nil)
	g.Commit(id(2, 2), write("quiet", "b"), nil)
	g.Commit(id(3, 1), write("third", "hot"), epaxos.Dependencies{1000})
	g.Yield()
	require.Equal(t, "2.1 2.2 1.2", fmt.Sprint(g.Pop().ID, g.Pop().ID, g.Pop().ID), "violation of progress")
	all := epaxos.Dependencies{1000, 2, 1}
	require.True(t, g.ConflictsExecuted(write("", "a").Footprint, all), "violation of progress")
	require.False(t, g.ConflictsExecuted(write("", "hot").Footprint, epaxos.Dependencies{1000}))
	require.Len(t, g.RestOfComponents(), 998)
}

func TestSequenceKeepsItsTurnUntilItHasHadOne(t *testing.T) {
	g := New(threeVoters())
	commit := func(replica, slot int, user string, deps epaxos.Dependencies) {
		f := epaxos.Footprint{{Key: user, Mode: epaxos.Write}}
		g.Commit(id(replica, slot), &epaxos.Command{Requests: []epaxos.Request{{User: user}}, Footprint: f}, deps)
	}
	commit(2, 1, "quiet", epaxos.Dependencies{0, 2})
	commit(2, 2, "quiet", epaxos.Dependencies{0, 2})
	g.Pop()
	for slot := 1; slot <= 3; slot++ { // each turn only has time for one command
		commit(1, slot, "busy", nil)
		g.Yield()
		g.Pop()
	}
	require.True(t, g.IsExecuted(id(2, 2)), "violation of progress")
}

// A command that interferes with several sequences joins them. The result takes the place of the first one that still
// waits for its turn. Within it, shorter ones come first, but the one that has just had its turn comes last.
func TestJoinedSequenceKeepsTheTurnThatItWaitsFor(t *testing.T) {
	g := New(threeVoters())
	commit := func(replica, slot int, user string, deps epaxos.Dependencies, keys ...string) {
		c := &epaxos.Command{Requests: []epaxos.Request{{User: user}}}
		for _, key := range keys {
			c.Footprint = append(c.Footprint, epaxos.Access{Key: key, Mode: epaxos.Write})
		}
		g.Commit(id(replica, slot), c, deps)
	}
	commit(1, 1, "served", epaxos.Dependencies{2}, "a")
	commit(1, 2, "served", epaxos.Dependencies{2}, "a")
	g.Pop()
	commit(3, 1, "before", nil, "x")
	commit(2, 1, "long", epaxos.Dependencies{0, 2}, "b")
	commit(2, 2, "long", epaxos.Dependencies{0, 2}, "b")
	commit(3, 2, "after", nil, "y")
	commit(2, 3, "short", nil, "c")
	commit(3, 3, "joining", epaxos.Dependencies{2, 3}, "a", "b", "c")
	var users []string
	for g.Pending() > 0 { // each turn only has time for one command
		g.Yield()
		users = append(users, g.Pop().Command.Requests[0].User)
	}
	require.Equal(t, []string{"before", "short", "after", "long", "long", "served", "joining"}, users)
}

// The commands on the hot key are slow, so all others would overtake more and more of them.
func TestYieldLeavesFewGaps(t *testing.T) {
	g := New(threeVoters())
	for slot := 1; slot <= 20*gapsMax; slot++ {
		key := fmt.Sprint(slot % 2 * slot)
		g.Commit(id(1, slot), &epaxos.Command{
			Requests:  []epaxos.Request{{User: fmt.Sprint(slot % 2)}},
			Footprint: epaxos.Footprint{{Key: key, Mode: epaxos.Write}},
		}, epaxos.Dependencies{epaxos.Slot(slot - 1)})
	}
	for range 1000 {
		for g.Pop().Command.Footprint[0].Key != "0" {
		}
		g.Yield()
	}
	require.Less(t, len(g.ExecutedAbove()), 3*gapsMax, "violation of boundedness")
}
