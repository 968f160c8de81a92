package replica_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// newLearnerCluster creates three voters, and a learner that copies the first one.
func newLearnerCluster(t *testing.T) *testCluster {
	t.Helper()
	c := newTestCluster(t, 3).withoutHomes()
	c.putKeys(5, "early")
	member := c.addReplica()
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { addLearner(m, member) }))
	c.runWithHellos(6 * time.Second)
	c.checkSameState(0, 1, 2, 3)
	return c
}

func (c *testCluster) runWithHellos(d time.Duration) {
	c.t.Helper()
	for end := c.now + d; c.now < end; {
		c.exchangeHellos()
		c.runFor(2 * time.Second)
	}
}

// loseQuorum stops the first two voters, and connects the third one with the learner.
func (c *testCluster) loseQuorum() {
	c.nodes[0], c.nodes[1], c.drop = nil, nil, nil
	for _, survivor := range c.nodes[2:] {
		survivor.Suspect(c.now, 1, true)
		survivor.Suspect(c.now, 2, true)
	}
}

// checkLearnerKeepsItsState lets the learner try the voters that are left, which must not change its state.
func (c *testCluster) checkLearnerKeepsItsState() {
	c.t.Helper()
	before, refused := dumpStore(c.t, c.stores[3]), false
	for range 120 {
		c.runFor(time.Second)
		refused = refused || strings.Contains(c.nodes[3].Status().Transfer.LastError, "may lack writes")
	}
	if after := dumpStore(c.t, c.stores[3]); !slices.Equal(before, after) {
		c.t.Fatalf("violation of durability: the learner had\n%q\nand now has\n%q", before, after)
	}
	require.True(c.t, refused, "the test shows nothing")
}

// After the loss of the quorum, a learner may have the last copy of a write. It must not replace its state with that of
// a voter that is behind, and must follow that voter again once it has caught up (rule M20).
func TestLearnerNeverGoesBack(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		c := newLearnerCluster(t)
		c.isolate(3)
		c.put(0, "only", "copy")
		c.runFor(3 * time.Second)
		c.checkSameState(0, 3)
		if restarts {
			c.crash(3)
			c.exchangeHellos()
		}
		c.loseQuorum()
		c.checkLearnerKeepsItsState()

		c.crash(1)
		c.nodes[2].Suspect(c.now, 2, false)
		c.nodes[3].Suspect(c.now, 2, false)
		c.runWithHellos(10 * time.Second)
		c.put(2, "after", "the outage")
		c.runWithHellos(time.Minute)
		c.checkSameState(1, 2, 3)
	}
}

// A voter that has executed a write, but has not saved it, sends a state without this write. The executed slots must
// describe that state (rule M20).
func TestLearnerRefusesAStateWhoseWritesAreUnsaved(t *testing.T) {
	c := newLearnerCluster(t)
	c.configs[2].WriteBackDelay = time.Hour
	c.crash(2)
	c.runWithHellos(4 * time.Second)
	c.put(0, "only", "copy")
	c.runFor(3 * time.Second)
	c.checkSameState(0, 3)
	require.NotEqual(t, dumpStore(t, c.stores[2]), dumpStore(t, c.stores[3]), "the test shows nothing")
	c.loseQuorum()
	c.checkLearnerKeepsItsState()
}

// Sources of format level 4 do not say what they have executed. A learner must follow its own source, and no other. It
// must save the executed slots as soon as that source sends them, even if the state is the same (rule M20).
func TestLearnerFollowsASourceWithoutExecutedSlots(t *testing.T) {
	c := newLearnerCluster(t)
	omitSlots := func(e epaxos.Envelope) bool {
		chunk, isChunk := e.Message.(epaxos.StateChunk)
		if isChunk {
			chunk.Executed = epaxos.ExecutedSlots{}
			c.nodes[3].Deliver(c.now, e.From, wire.FrameHeader{}, []epaxos.Message{chunk})
		}
		return isChunk
	}
	c.drop = omitSlots
	c.put(0, "during", "the upgrade")
	c.runFor(3 * time.Second)
	c.checkSameState(0, 3)

	c.drop = func(e epaxos.Envelope) bool { return e.From == 1 && e.To == 4 }
	c.checkLearnerKeepsItsState()

	c.drop = nil
	c.runFor(time.Minute)
	c.crash(3)
	require.Equal(t, c.nodes[0].SavedSlots(), c.nodes[3].SavedSlots())
}
