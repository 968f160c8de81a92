package replica_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/deps"
	"github.com/epaxos/epaxos/epaxos"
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

// preAcceptSlots returns the slots of the PreAccepts in these messages.
func preAcceptSlots(messages []epaxos.Envelope) (slots []epaxos.Slot) {
	for _, e := range messages {
		if m, ok := e.Message.(epaxos.PreAccept); ok {
			slots = append(slots, m.ID.Slot)
		}
	}
	return slots
}

// Rule S9: in each turn, the PreAccepts of one instance leave before the save, except for the very first instance that
// the replica proposes. On a full disk, all of them wait.
func TestS9OneInstanceIsSentBeforeTheSave(t *testing.T) {
	c := newTestCluster(t, 3)
	n := c.nodes[0]
	turn := func(before, after []epaxos.Slot) {
		t.Helper()
		if slots := preAcceptSlots(n.BeforeSave(c.now)); !slices.Equal(slots, before) {
			t.Errorf("violation of durability: slots %v leave before the save, want %v", slots, before)
		}
		messages, err := n.Save(c.now)
		require.NoError(t, err)
		if slots := preAcceptSlots(messages); !slices.Equal(slots, after) {
			t.Errorf("slots %v leave after the save, want %v", slots, after)
		}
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
		c.put(0, "k", "first")
		c.runFor(time.Second)
		c.put(0, "k", "forgotten")
		for _, e := range c.nodes[0].BeforeSave(c.now) {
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

// Rule S9: on a full disk, a cancelled request can make room for the next one. Its PreAccept must wait, because the
// previous instance is not saved, and a restarted replica only treats one slot as lost.
func TestS9OnlyOneUnsavedInstanceIsSent(t *testing.T) {
	c := newTestCluster(t, 3)
	config := c.configs[0]
	config.NewCore = func(m epaxos.Membership) (*epaxos.Replica, error) {
		limits := epaxos.DefaultLimits()
		limits.InFlightPerKey = 1
		return epaxos.New(epaxos.Config{
			ID: 1, Membership: m, Index: deps.New(m.N()), Rand: rand.New(rand.NewPCG(1, 1)), Limits: limits,
			Timing: epaxos.DefaultTiming(),
		})
	}
	c.configs[0] = config
	c.start(0)
	c.exchangeHellos()
	n := c.nodes[0]
	write := func(keys ...string) epaxos.ProposalID {
		var f epaxos.Footprint
		for _, key := range keys {
			f = append(f, epaxos.Access{Key: key, Mode: epaxos.Write})
		}
		return c.propose(0, epaxos.Request{}, f)
	}
	write("b")
	_, err := n.Save(c.now)
	require.NoError(t, err)
	both := write("a", "b") // takes a, and waits for b
	write("a")
	write("c")
	c.stores[0].SetFull(true)
	for turn := range 2 {
		early := preAcceptSlots(n.BeforeSave(c.now))
		if turn == 0 && len(early) == 0 || turn == 1 && len(early) > 0 {
			t.Errorf("violation of durability: slots %v leave before save %d on a full disk", early, turn+1)
		}
		_, err := n.Save(c.now)
		require.NoError(t, err)
		if turn == 0 && !n.Cancel(both) {
			t.Fatal("the request does not wait")
		}
	}
	c.stores[0].SetFull(false)
	messages, err := n.Save(c.now)
	if slots := preAcceptSlots(messages); err != nil || !slices.Equal(slots, []epaxos.Slot{3, 3}) {
		t.Errorf("slots %v leave after the save, want slot 3: %v", slots, err)
	}
}
