package epaxos_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/deps"
	"github.com/epaxos/epaxos/epaxos"
)

// choosingLeader is replica 1 of three, whose peers never reply. It gives each request all keys that it can use.
type choosingLeader struct {
	*admissionFixture
	commands   []*epaxos.Command // that it has proposed
	rooms      []int             // Draft.ChoiceBytes for each of them
	keyCount   int
	valueBytes int // Choice.Bytes of each request
}

func newChoosingLeader(t *testing.T, limits epaxos.Limits) *choosingLeader {
	limits.Homes = 0
	r, err := epaxos.New(epaxos.Config{
		ID: 1, Membership: epaxos.NewMembership(1, 1, 2, 3), Index: deps.New(3), Limits: limits,
		Timing: epaxos.DefaultTiming(), Rand: rand.New(rand.NewPCG(1, 1)),
	})
	require.NoError(t, err)
	l := &choosingLeader{admissionFixture: &admissionFixture{t: t, replica: r, led: map[epaxos.ProposalID]bool{}}}
	r.SetPrepare(l.choose)
	return l
}

func (l *choosingLeader) choose(d epaxos.Draft) *epaxos.Command {
	var choices []epaxos.Choice
	for _, request := range d.Command.Requests {
		if request.Choice == nil {
			continue
		}
		require.Empty(l.t, request.Choice.Keys, "violation of boundedness: the request still has an earlier choice")
		choice := epaxos.Choice{Bytes: l.valueBytes}
		for range request.Choice.KeysMax {
			choice.Keys = append(choice.Keys, l.newKey())
		}
		choices = append(choices, choice)
	}
	command := d.Command.WithChoices(choices)
	l.commands, l.rooms = append(l.commands, command), append(l.rooms, d.ChoiceBytes)
	return command
}

func (l *choosingLeader) newKey() string {
	l.keyCount++
	return fmt.Sprint("q/", l.keyCount)
}

// add proposes a request within the current turn. It has a choice unless keysMax is 0.
func (l *choosingLeader) add(keysMax int, keys ...string) {
	var request epaxos.Request
	if keysMax > 0 {
		request.Choice = &epaxos.Choice{KeysMax: keysMax}
	}
	l.lastProposal++
	require.NoError(l.t, l.replica.Propose(0, l.lastProposal, request, writesOf(keys...)))
}

// learnWriteOfPeer tells the leader about a command of replica 2.
func (l *choosingLeader) learnWriteOfPeer(key string) {
	l.replica.Step(0, epaxos.Envelope{From: 2, To: 1, Message: epaxos.PreAccept{
		ID: epaxos.InstanceID{Epoch: 1, Replica: 2, Slot: 1}, Initial: make(epaxos.Dependencies, 3),
		Command: &epaxos.Command{Requests: []epaxos.Request{{}}, Footprint: writesOf(key)},
	}})
}

// requestCounts ends the turn, and returns the number of requests in each instance since the last call.
func (l *choosingLeader) requestCounts() (counts []int) {
	l.processReady()
	for _, c := range l.commands {
		counts = append(counts, len(c.Requests))
	}
	l.commands = nil
	return counts
}

func (l *choosingLeader) executeSlot(slot epaxos.Slot) {
	l.replica.NoteExecuted(0, []epaxos.InstanceID{{Epoch: 1, Replica: 1, Slot: slot}})
}

func TestL9RequestsWithAChoiceShareAnInstanceByTheirPrefix(t *testing.T) {
	l := newChoosingLeader(t, epaxos.DefaultLimits())
	l.add(0, "own")
	l.learnWriteOfPeer("contended")
	l.requestCounts()
	l.add(2, "q/", "cold")
	l.add(2, "q/", "own")
	l.add(2, "q/", "contended")
	l.add(2, "other/")
	l.add(0, "q/new")
	l.add(2, "q/")
	require.Equal(t, []int{3, 1, 1, 1}, l.requestCounts(), "violation of progress: the conflicts of one key reach others")
}

func TestL10ChoicesMakeNoCommandWide(t *testing.T) {
	l := newChoosingLeader(t, epaxos.DefaultLimits())
	for range 5 {
		l.add(100, "q/")
	}
	require.Equal(t, []int{2, 2, 1}, l.requestCounts(), "violation of boundedness: the leader exceeds a limit")
}

// A request must not use the window of its prefix in order to pass that of another key.
func TestL9RequestsWithAChoiceKeepToTheirOtherWindows(t *testing.T) {
	limits := epaxos.DefaultLimits()
	limits.InFlightPerKey = 1
	l := newChoosingLeader(t, limits)
	l.add(2, "q/")
	l.add(0, "z")
	l.requestCounts()
	for _, key := range []string{"r", "s", "z"} {
		l.add(2, "q/", key)
	}
	require.Empty(t, l.requestCounts())
	l.executeSlot(1)
	require.Equal(t, []int{2}, l.requestCounts(), "violation of boundedness: z has two commands in flight")
	l.executeSlot(2)
	l.executeSlot(3)
	require.Equal(t, []int{1}, l.requestCounts())
	l.executeSlot(4)
	require.Zero(t, l.replica.Stats().InFlightBytes)
}

func TestI3ChosenValuesCountAsBytesInFlight(t *testing.T) {
	l := newChoosingLeader(t, epaxos.DefaultLimits())
	limit := epaxos.DefaultLimits().InFlightBytes
	l.valueBytes = limit / 2
	l.add(2, "a/")
	l.add(2, "b/")
	l.add(2, "c/")
	l.requestCounts()
	require.Equal(t, []int{limit, limit / 2, 0}, l.rooms, "violation of boundedness: the leader exceeds a limit")
	l.add(0, "k")
	require.Empty(t, l.requestCounts(), "violation of boundedness: the leader exceeds a limit")
	l.executeSlot(1)
	l.executeSlot(2)
	require.Equal(t, []int{1}, l.requestCounts())
}

func TestI4ChoiceEndsWithItsInstance(t *testing.T) {
	l := newChoosingLeader(t, epaxos.DefaultLimits())
	l.add(2, "q/", "own")
	l.processReady()
	require.Equal(t, map[string]bool{"q/1": true, "q/2": true}, l.replica.OpenChoices("q/"))

	l.replica.Step(0, epaxos.Envelope{From: 2, To: 1, Message: epaxos.Commit{
		ID: epaxos.InstanceID{Epoch: 1, Replica: 1, Slot: 1}, Value: epaxos.Value{Kind: epaxos.NoOp},
		Deps: make(epaxos.Dependencies, 3),
	}})
	l.processReady()
	require.Len(t, l.commands, 2)
	require.EqualValues(t, writesOf("q/", "own", "q/3", "q/4"), l.commands[1].Footprint)
	require.Equal(t, map[string]bool{"q/3": true, "q/4": true}, l.replica.OpenChoices("q/"))

	left := l.replica.EndEpoch(0, nil)
	require.Len(t, left, 1)
	require.EqualValues(t, writesOf("q/", "own"), left[0].Command.Footprint, "violation of boundedness: the leader exceeds a limit")
}

func writesOf(keys ...string) (f epaxos.Footprint) {
	for _, key := range keys {
		f = append(f, writeFootprint(key)...)
	}
	return f
}
