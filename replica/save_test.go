package replica_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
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

// Rule S9: in each turn, the PreAccepts of one instance leave before the save, except for the very first instance that
// the replica proposes. On a full disk, all of them wait.
func TestS9OneInstanceIsSentBeforeTheSave(t *testing.T) {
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
	turn([]epaxos.Slot{2, 2}, []epaxos.Slot{3, 3})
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

// Rule S9: a restarted replica only treats one slot as lost. So no PreAccept leaves early while the previous instance
// is being saved, or could not be saved.
func TestS9OnlyOneUnsavedInstanceIsSent(t *testing.T) {
	c := newTestCluster(t, 3)
	c.saveInBackground(0)
	c.put(0, "a", "v")
	c.saveSlots()
	c.slowDisks[0] = true
	c.drop = func(e epaxos.Envelope) bool {
		m, ok := e.Message.(epaxos.PreAccept)
		require.False(t, ok && m.ID.Slot > 2, "violation of durability: %v leaves before slot 2 is saved", m.ID)
		return false
	}
	c.put(0, "b", "v")
	c.turn(0)
	c.put(0, "c", "v")
	c.turn(0)
	c.stores[0].SetFull(true)
	_, err := c.endSave(0)
	require.NoError(t, err)
	c.turn(0)
	c.stores[0].SetFull(false)
	during, after := c.saveSlots()
	require.Empty(t, during)
	require.Equal(t, []epaxos.Slot{3, 3}, after)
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
