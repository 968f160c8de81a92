package replica_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

// All executed commands must be saved after WriteBackDelay, even if records of other commands are saved in every turn.
// Otherwise, more and more commands would be executed again after a restart, and nothing could be deleted under load.
func TestExecutedIsSavedUnderLoad(t *testing.T) {
	const step, steps = 10 * time.Millisecond, 200
	c := newTestCluster(t, 3)
	executed := func(deps epaxos.Dependencies) (sum epaxos.Slot) {
		for _, slot := range deps {
			sum += slot
		}
		return sum
	}
	for k := range steps {
		c.put(k%3, fmt.Sprint(k), "v")
		c.runFor(0)
		c.now += step
		for i, n := range c.nodes {
			n.Tick(c.now)
			saved := executed(n.Status().Watermarks.Executed)
			if waiting := epaxos.Slot(k+1) - saved; waiting > epaxos.Slot(c.configs[i].WriteBackDelay/step)+2 {
				t.Fatalf("violation of boundedness: replica %d has not saved the effects of %d commands after %v",
					i+1, waiting, c.configs[i].WriteBackDelay)
			}
		}
	}
}

// Rule S6. A single voter saves its decision before it executes it, so no later record causes a save.
func TestExecutedIsSavedInAnIdleCluster(t *testing.T) {
	c := newTestCluster(t, 1)
	c.runFor(time.Second)
	c.put(0, "key", "value")
	c.runFor(2 * c.configs[0].WriteBackDelay)
	require.Equal(t, epaxos.Dependencies{1}, c.nodes[0].Status().Watermarks.Executed,
		"violation of boundedness: the effects of the last command are not saved")
}

// preAcceptSlots returns the slots of the PreAccepts in these messages.
func preAcceptSlots(messages []epaxos.Envelope) (slots []epaxos.Slot) {
	for _, e := range messages {
		if m, ok := e.Message.(epaxos.PreAccept); ok {
			slots = append(slots, m.ID.Slot)
		}
	}
	return slots
}

// saveSlots runs a whole save of node 0, and returns the slots whose PreAccepts leave during it and after it.
func (c *testCluster) saveSlots() (during, after []epaxos.Slot) {
	messages, err := c.nodes[0].Save(c.now)
	if err == nil && c.nodes[0].Saving() {
		during = preAcceptSlots(messages)
		messages, err = c.endSave(0)
	}
	require.NoError(c.t, err)
	return during, preAcceptSlots(messages)
}

// Rule S9: PreAccepts leave before the save, except for the very first instance that the replica proposes. On a full
// disk, all of them wait.
func TestS9PreAcceptsAreSentBeforeTheSave(t *testing.T) {
	c := newTestCluster(t, 3)
	c.saveInBackground(0)
	turn := func(wantDuring, wantAfter []epaxos.Slot) {
		t.Helper()
		during, after := c.saveSlots()
		require.Equal(t, wantDuring, during, "violation of durability: slots that leave during the save")
		require.Equal(t, wantAfter, after, "slots that leave after the save")
	}
	c.put(0, "a", "v")
	turn(nil, []epaxos.Slot{1, 1})
	c.put(0, "b", "v")
	c.snapshot(0, time.Minute)
	turn([]epaxos.Slot{2, 2, 3, 3}, nil)
	turn(nil, nil)
	c.stores[0].SetFull(true)
	c.put(0, "c", "v")
	turn([]epaxos.Slot{4, 4}, nil) // the node only notices the full disk in this Save
	turn(nil, nil)
	c.stores[0].SetFull(false)
	turn(nil, nil)
	c.put(0, "d", "v")
	turn([]epaxos.Slot{5, 5}, nil)
}

// Rule S9: a replica crashes after one other has received its PreAccept and before it has saved the instance. After the
// restart, all replicas execute the same.
func TestS9CrashLosesSentInstance(t *testing.T) {
	for reached := range 3 {
		c := newTestCluster(t, 3)
		c.saveInBackground(0)
		c.put(0, "k", "first")
		c.runFor(time.Second)
		c.put(0, "k", "forgotten")
		early, err := c.nodes[0].Save(c.now)
		require.NoError(t, err)
		require.Len(t, preAcceptSlots(early), 2)
		for _, e := range early {
			if int(e.To) == reached+1 {
				c.nodes[reached].Deliver(c.now, 1, wire.FrameHeader(c.nodes[0].LogPosition()), []epaxos.Message{e.Message})
			}
		}
		c.crash(0)
		c.exchangeHellos()
		second := c.put(1, "k", "second")
		c.runFor(2 * time.Second)
		c.mustAnswer(second)
		last := c.put(0, "k", "last")
		c.runFor(2 * time.Second)
		c.mustAnswer(last)
		for i := range c.nodes {
			if got, want := c.encodedValue(i, "k"), c.encodedValue(0, "k"); got != want {
				t.Errorf("violation of agreement: replica %d has %s, replica 1 %s", i+1, got, want)
			}
		}
	}
}

// newClusterWithSlowDisk returns a cluster in which node 0 has saved slot 1, and knows that its saves are slow. They
// only end by a call of endSave.
func newClusterWithSlowDisk(t *testing.T) *testCluster {
	c := newTestCluster(t, 3)
	for i := range c.configs {
		c.saveInBackground(i)
	}
	c.slowDisks[0] = true
	c.put(0, "first", "v")
	for range 3 {
		c.runFor(0)
		c.now += 40 * time.Millisecond
		c.finishSave(0)
	}
	return c
}

// finishSave ends the save of a node if it has one, and sends what has waited for it.
func (c *testCluster) finishSave(i int) {
	if c.nodes[i].Saving() {
		messages, err := c.endSave(i)
		require.NoError(c.t, err)
		c.send(i, messages)
	}
}

// Rule S9: a restarted replica only treats the reserved slots as lost. So no later PreAccept leaves while these are
// being saved, or could not be saved.
func TestS9OnlyReservedSlotsAreSentUnsaved(t *testing.T) {
	const lastReserved epaxos.Slot = 33
	c := newClusterWithSlowDisk(t)
	var highest epaxos.Slot
	c.drop = func(e epaxos.Envelope) bool {
		if m, ok := e.Message.(epaxos.PreAccept); ok {
			highest = max(highest, m.ID.Slot)
		}
		return true
	}
	for k := range lastReserved {
		c.put(0, fmt.Sprint(k), "v")
		c.turn(0)
	}
	c.stores[0].SetFull(true)
	c.finishSave(0)
	c.turn(0)
	require.Equal(t, lastReserved, highest, "violation of durability: the last slot that has left")
	c.stores[0].SetFull(false)
	c.turn(0)
	require.Equal(t, lastReserved+1, highest)
}

// Rules S1 and S2: a write with a sure quorum is answered after one sync, even if the leader's disk is busy again.
func TestS2WriteTakesOneSync(t *testing.T) {
	c := newClusterWithSlowDisk(t)
	c.slowDisks[1], c.slowDisks[2] = true, true
	write := c.put(0, "a", "v")
	c.runFor(0)
	c.finishSave(0)
	c.put(0, "b", "v")
	c.runFor(0)
	c.finishSave(1)
	c.finishSave(2)
	c.runFor(0)
	require.True(t, c.nodes[0].Saving())
	c.mustAnswer(write)
}

// Rule S1: the core of a new epoch counts its turns from 1 again, so those of the previous one show nothing.
func TestS1DecisionWaitsForItsVoteInANewEpoch(t *testing.T) {
	c := newClusterWithSlowDisk(t)
	c.slowDisks[0] = false
	c.reconfigure(0, func(*wire.Members) {})
	c.runFor(0)
	require.Equal(t, []epaxos.Epoch{2, 2, 2}, c.epochs())
	c.put(0, "a", "v")
	c.runFor(0)
	c.slowDisks[0] = true
	c.nodes[0].Suspect(c.now, 3, true)
	write := c.put(0, "b", "v")
	c.runFor(0)
	require.NotContains(t, c.answers, write, "violation of durability: a write is answered before its vote is saved")
}

// Rule S1: a snapshot saves the state in the middle of a turn. Its decision was released early, and must be in the log.
func TestS1DecisionOfASnapshotIsSavedWithItsMark(t *testing.T) {
	c := newClusterWithSlowDisk(t)
	c.slowDisks[1], c.slowDisks[2] = true, true
	id := c.snapshot(0, time.Minute)
	c.runFor(0)
	c.finishSave(0)
	c.put(0, "a", "v")
	c.runFor(0)
	c.finishSave(1)
	c.finishSave(2)
	c.runFor(0)
	c.finishSave(0)
	defer func() {
		require.Nil(t, recover(), "violation of durability: a mark is saved before its decision")
	}()
	answers, err := c.nodes[0].Execute(c.now)
	require.NoError(t, err)
	require.True(t, slices.ContainsFunc(answers, func(a replica.Answer) bool { return a.Proposal == id }))
	snapshot, committed := epaxos.InstanceID{Epoch: 1, Replica: 1, Slot: 2}, false
	require.NoError(t, c.stores[0].Groups(func(_ uint64, body []byte) error {
		g, err := wire.DecodeGroup(body)
		for _, r := range g.Records {
			committed = committed || r.ID == snapshot && r.Phase == epaxos.Committed
		}
		return err
	}))
	require.True(t, committed, "violation of durability: the log lacks the decision of the snapshot")
}

// Rules S1, S2 and S12: during a save, a replica serves reads and answers queries, but neither votes nor responds to a
// write.
func TestS12ReadsDoNotWaitForASave(t *testing.T) {
	c := newTestCluster(t, 3)
	for i := range c.nodes {
		c.saveInBackground(i)
	}
	c.put(0, "read", "v")
	c.runFor(time.Second)
	for i := range c.nodes {
		c.slowDisks[i] = true
	}
	turns := func() {
		for range 3 {
			for i := range c.nodes {
				c.turn(i)
			}
		}
	}
	endSave := func(i int) {
		messages, err := c.endSave(i)
		require.NoError(t, err)
		c.send(i, messages)
		turns()
	}
	write := c.put(0, "written", "v")
	for i, n := range c.nodes { // the first read shares its turn with the write
		c.lastProposal++
		payload := wire.AppendOp(nil, &wire.Op{Kind: wire.OpGet, Key: []byte("read")})
		require.NoError(t, n.Read(c.now, replica.Request{
			Proposal: c.lastProposal, Payload: payload, Consistency: wire.Linearizable,
			Footprint: epaxos.Footprint{{Key: "read", Mode: epaxos.Read}},
		}))
		turns()
		require.True(t, n.Saving())
		require.Contains(t, c.answers, c.lastProposal, "the read of replica %d", i+1)
	}
	for _, i := range []int{1, 0, 0} { // a vote, the proposal, and the commit
		require.NotContains(t, c.answers, write, "violation of durability: the write is answered too early")
		endSave(i)
	}
	c.mustAnswer(write)
}

// Rule S12: the replies of a restarted voter name its skipped slots, which are no unsaved proposals.
func TestS12RestartedVoterAnswersReadsDuringASave(t *testing.T) {
	c := newTestCluster(t, 3).withoutHomes()
	for i := range c.nodes {
		c.saveInBackground(i)
	}
	for i := range c.nodes {
		c.put(i, fmt.Sprint("key", i), "v")
	}
	c.runFor(5 * time.Second)
	for _, i := range []int{1, 2} {
		c.crash(i)
		c.exchangeHellos()
		c.runFor(10 * time.Second)
	}
	c.put(0, "other", "v")
	c.runFor(10 * time.Second) // until the skipped slots are truncated

	c.slowDisks[1] = true
	c.slowDisks[2] = true
	c.put(0, "other", "w")
	c.runFor(0)
	require.True(t, c.nodes[1].Saving() && c.nodes[2].Saving())
	read := c.read(0, "key0", wire.Linearizable, wire.ReadToken{})
	c.runFor(0)
	require.Contains(t, c.answers, read, "the read waits for the save of another replica")
}
