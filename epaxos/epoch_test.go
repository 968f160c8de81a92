package epaxos_test

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/deps"
	"github.com/epaxos/epaxos/epaxos"
)

// These tests check the end of an epoch on a single replica (docs/internals/protocol, M5 to M7). The tests in
// package replica use several replicas.

// singleReplica is replica 1 of 3. The test creates the messages of the other replicas.
type singleReplica struct {
	*epaxos.Replica
	t    *testing.T
	sent []epaxos.Envelope
	led  []epaxos.Led
}

func newSingleReplica(t *testing.T, epoch epaxos.Epoch, limits epaxos.Limits) *singleReplica {
	t.Helper()
	r, err := epaxos.New(epaxos.Config{
		ID: 1, Membership: epaxos.NewMembership(epoch, 1, 2, 3), Index: deps.New(3),
		Rand: rand.New(rand.NewPCG(1, 2)), Limits: limits, Timing: epaxos.DefaultTiming(),
	})
	require.NoError(t, err)
	return &singleReplica{Replica: r, t: t}
}

func (l *singleReplica) turn() {
	for l.HasReady() {
		ready := l.Ready()
		l.sent = append(l.sent, ready.Messages...)
		l.led = append(l.led, ready.Led...)
	}
}

func (l *singleReplica) propose(id epaxos.ProposalID, footprint epaxos.Footprint) {
	l.t.Helper()
	require.NoError(l.t, l.Propose(0, id, epaxos.Request{Payload: []byte{byte(id)}}, footprint))
	l.turn()
}

func (l *singleReplica) deliver(from epaxos.ReplicaID, m epaxos.Message) {
	l.Step(0, epaxos.Envelope{From: from, To: 1, Message: m})
	l.turn()
}

// proposedSlots returns the slots of all PreAccepts that were sent.
func (l *singleReplica) proposedSlots() (slots []epaxos.Slot) {
	for _, e := range l.sent {
		if m, is := e.Message.(epaxos.PreAccept); is && m.ID.Replica == 1 {
			slots = append(slots, m.ID.Slot)
		}
	}
	slices.Sort(slots)
	return slices.Compact(slots)
}

func (l *singleReplica) wantSlots(when string, want ...epaxos.Slot) {
	l.t.Helper()
	if got := l.proposedSlots(); !slices.Equal(got, want) {
		l.t.Fatalf("%s it has asked for votes in slots %v, want %v", when, got, want)
	}
}

// commit commits an instance with the reply of one other replica.
func (l *singleReplica) commit(id epaxos.InstanceID) {
	for _, e := range l.sent {
		if m, is := e.Message.(epaxos.PreAccept); is && m.ID == id && e.To == 2 {
			l.deliver(2, epaxos.PreAcceptReply{ID: id, Deps: m.Initial})
		}
	}
}

var (
	reconfigureFootprint = epaxos.Footprint{{Mode: epaxos.Everything, Space: epaxos.SpaceEpoch}}
	reconfigureID        = epaxos.InstanceID{Epoch: 1, Replica: 2, Slot: 1}
)

func ownInstance(s epaxos.Slot) epaxos.InstanceID {
	return epaxos.InstanceID{Epoch: 1, Replica: 1, Slot: s}
}

// newWithPendingReconfigure returns a replica that has proposed a command and then voted for a Reconfigure of replica
// 2.
func newWithPendingReconfigure(t *testing.T) *singleReplica {
	t.Helper()
	l := newSingleReplica(t, 1, epaxos.DefaultLimits())
	l.propose(1, writeFootprint("x"))
	l.deliver(2, epaxos.PreAccept{
		ID: reconfigureID, Command: &epaxos.Command{Footprint: reconfigureFootprint}, Initial: make(epaxos.Dependencies, 3),
	})
	return l
}

// Rule M5: after a replica has seen a Reconfigure, it must not propose new commands until the outcome is known.
func TestM5ReconfigurePausesProposals(t *testing.T) {
	noOp := epaxos.Commit{
		ID: reconfigureID, Ballot: epaxos.Ballot{Number: 1, Replica: 3}, Value: epaxos.Value{Kind: epaxos.NoOp},
		Deps: make(epaxos.Dependencies, 3),
	}
	decided := epaxos.Commit{
		ID: reconfigureID, Value: epaxos.Value{Kind: epaxos.Known}, Deps: epaxos.Dependencies{1, 0, 0},
	}
	for name, test := range map[string]struct {
		outcome func(l *singleReplica)
		want    []epaxos.Slot // slots for which the replica has sent PreAccept
	}{
		"nothing more is heard": {func(*singleReplica) {}, []epaxos.Slot{1}},
		"it is decided":         {func(l *singleReplica) { l.deliver(2, decided) }, []epaxos.Slot{1}},
		"it becomes a no-op":    {func(l *singleReplica) { l.deliver(3, noOp) }, []epaxos.Slot{1, 2, 3}},
		"it is executed and was refused": {func(l *singleReplica) {
			l.deliver(2, decided)
			l.commit(ownInstance(1))
			l.NoteExecuted(0, []epaxos.InstanceID{ownInstance(1), reconfigureID})
			l.turn()
		}, []epaxos.Slot{1, 2}}, // y and z share slot 2, because no interfering command is in progress
	} {
		t.Run(name, func(t *testing.T) {
			l := newWithPendingReconfigure(t)
			l.propose(2, writeFootprint("y"))
			l.propose(3, writeFootprint("z"))
			l.wantSlots("knowing of a Reconfigure", 1)
			test.outcome(l)
			l.wantSlots("then", test.want...)
		})
	}
}

// Rule M5: this also applies to the replica that proposes the Reconfigure. Commands that were proposed earlier
// continue.
func TestM5OwnReconfigure(t *testing.T) {
	l := newSingleReplica(t, 1, epaxos.DefaultLimits())
	l.propose(1, writeFootprint("x"))
	l.propose(2, reconfigureFootprint)
	l.propose(3, writeFootprint("y"))
	l.wantSlots("behind its own Reconfigure", 1, 2)
	l.commit(ownInstance(1))
	if len(l.led) != 1 || l.led[0].ID != ownInstance(1) {
		t.Fatalf("what went before it was not decided: %v", l.led)
	}
	l.commit(ownInstance(2))
	l.NoteExecuted(0, []epaxos.InstanceID{ownInstance(1), ownInstance(2)})
	l.turn()
	l.wantSlots("after a Reconfigure without effect", 1, 2, 3)
}

func proposalsOf(left []epaxos.Unfinished) (all []epaxos.ProposalID) {
	for _, u := range left {
		all = append(all, u.Proposals...)
	}
	return all
}

// Rule M6: at the end of the epoch, EndEpoch returns all commands that were not executed, in order and without
// duplicates. Executed and cancelled commands are not returned.
func TestM6EndEpochReturnsUnfinished(t *testing.T) {
	l := newSingleReplica(t, 1, epaxos.DefaultLimits())
	for id := range epaxos.ProposalID(4) {
		l.propose(id+1, writeFootprint(string(rune('a'+id))))
	}
	l.commit(ownInstance(1))
	l.commit(ownInstance(2)) // committed, but it can no longer execute
	l.deliver(2, epaxos.PreAccept{
		ID: reconfigureID, Command: &epaxos.Command{Footprint: reconfigureFootprint}, Initial: make(epaxos.Dependencies, 3),
	})
	for id := range epaxos.ProposalID(3) {
		l.propose(id+5, writeFootprint("a"))
	}
	if !l.Cancel(6) {
		t.Fatal("what waits cannot be cancelled")
	}
	left := l.EndEpoch(0, []epaxos.InstanceID{ownInstance(1), reconfigureID})
	if got, want := proposalsOf(left), []epaxos.ProposalID{2, 3, 4, 5, 7}; !slices.Equal(got, want) {
		t.Fatalf("left are %v, want %v", got, want)
	}
	if again := l.EndEpoch(0, nil); len(again) > 0 {
		t.Errorf("violation of once: given back twice: %v", proposalsOf(again))
	}
}

// Rule M6: the command is proposed once in the next epoch, even if the queue is full. The result is returned for the
// same proposals.
func TestM6UnfinishedAreProposedOnce(t *testing.T) {
	limits := epaxos.DefaultLimits()
	limits.InFlight, limits.Queue = 2, 3
	l := newSingleReplica(t, 1, limits)
	for id := range epaxos.ProposalID(5) {
		l.propose(id+1, writeFootprint(string(rune('a'+id))))
	}
	left := l.EndEpoch(0, nil)
	if len(left) != 5 {
		t.Fatalf("left are %v", proposalsOf(left))
	}
	next := newSingleReplica(t, 2, limits)
	for _, u := range left {
		next.ProposeUnfinished(0, u)
	}
	next.turn()
	if err := next.Propose(0, 9, epaxos.Request{}, writeFootprint("z")); err == nil {
		t.Error("the queue accepts more new commands than its limit")
	}
	for s := epaxos.Slot(1); s <= 5; s++ {
		id := epaxos.InstanceID{Epoch: 2, Replica: 1, Slot: s}
		next.commit(id)
		next.NoteExecuted(0, []epaxos.InstanceID{id})
		next.turn()
	}
	var reported []epaxos.ProposalID
	for _, led := range next.led {
		reported = append(reported, led.Proposals...)
	}
	if want := proposalsOf(left); !slices.Equal(reported, want) {
		t.Errorf("violation of once: decided in the next epoch are %v, want %v", reported, want)
	}
}

// Rule M7: after the end of an epoch, a replica must still report what was committed in it. It must not respond for
// other instances.
func TestM7EndedEpochReportsDecisions(t *testing.T) {
	l := newWithPendingReconfigure(t)
	l.commit(ownInstance(1))
	l.deliver(2, epaxos.Commit{
		ID: reconfigureID, Value: epaxos.Value{Kind: epaxos.Known}, Deps: epaxos.Dependencies{1, 0, 0},
	})
	l.EndEpoch(0, []epaxos.InstanceID{ownInstance(1), reconfigureID})
	l.sent = nil
	unknown := epaxos.InstanceID{Epoch: 1, Replica: 3, Slot: 7}
	l.deliver(3, epaxos.Fetch{IDs: []epaxos.InstanceID{ownInstance(1), reconfigureID, unknown}})
	var reported []epaxos.InstanceID
	for _, e := range l.sent {
		commit, is := e.Message.(epaxos.Commit)
		if !is || e.To != 3 {
			t.Fatalf("violation of promise: it says %v", e)
		}
		reported = append(reported, commit.ID)
	}
	if !slices.Equal(reported, []epaxos.InstanceID{ownInstance(1), reconfigureID}) {
		t.Errorf("it reports %v", reported)
	}
}

// TestStepRejectsTransferMessages checks that a Replica rejects messages that don't belong to an epoch.
func TestStepRejectsTransferMessages(t *testing.T) {
	l := newWithPendingReconfigure(t)
	l.sent = nil
	for _, m := range []epaxos.Message{
		epaxos.Ended{Epoch: 2, ServesFetch: true}, epaxos.StateRequest{Epoch: 1, SinceGroup: 3},
		epaxos.StateChunk{AtGroup: 3, Epoch: 2},
	} {
		l.deliver(2, m)
		if epaxos.EpochOf(m) != 0 || len(l.sent) > 0 {
			t.Errorf("%T: epoch %d; it says %v", m, epaxos.EpochOf(m), l.sent)
		}
	}
}
