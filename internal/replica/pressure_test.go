package replica_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/admission"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// pressureAt returns the pressure of a voter according to a replica.
func (c *testCluster) pressureAt(i int, voter epaxos.ReplicaID) admission.Cause {
	for _, r := range c.nodes[i].Pressures() {
		if r.Voter == voter {
			return r.Cause
		}
	}
	return admission.NoPressure
}

// Rule U8: all voters know that one of them is under pressure, until that ends, it falls silent or it is suspected.
func TestVotersLearnOfPressure(t *testing.T) {
	c := newTestCluster(t, 3)
	requireAfter := func(d time.Duration, want admission.Cause) {
		t.Helper()
		c.runFor(d)
		for i := range c.nodes {
			require.Equal(t, want, c.pressureAt(i, 3), "violation of boundedness: the pressure that replica %d knows", i+1)
		}
	}
	requireAfter(time.Second, admission.NoPressure)
	for _, cause := range []admission.Cause{admission.LowMemory, admission.NoPressure, admission.LongTurns} {
		c.nodes[2].SetPressure(cause)
		requireAfter(100*time.Millisecond, cause)
		requireAfter(3*time.Second, cause)
	}
	c.nodes[1].Suspect(c.now, 3, true)
	require.Equal(t, admission.NoPressure, c.pressureAt(1, 3))
	c.crash(2) // the first one does not suspect it, as with a full disk
	c.runFor(2 * time.Second)
	require.Equal(t, admission.NoPressure, c.pressureAt(0, 3), "violation of progress: the last report still counts")
}

func TestBacklogIsPressure(t *testing.T) {
	c := newTestCluster(t, 1)
	c.configs[0].TurnWork = 1
	c.start(0)
	for i := range 100 {
		c.submitOp(0, wire.Op{Kind: wire.OpDeleteRange, Key: fmt.Append(nil, i)}, 0) // these share no instance
	}
	turnAfter := func(d time.Duration) admission.Cause {
		c.now += d
		c.nodes[0].Tick(c.now)
		c.turn(0)
		return c.pressureAt(0, 1)
	}
	require.Equal(t, admission.NoPressure, turnAfter(0))
	require.Equal(t, admission.NoPressure, turnAfter(100*time.Millisecond))
	require.Equal(t, admission.ExecutionBacklog, turnAfter(time.Second))
	c.runFor(time.Second)
	require.Equal(t, admission.NoPressure, turnAfter(0))
}

// Rule U8: a short request can rewrite a large value. Each replica charges its user, whichever has led it.
func TestUserPaysForTheBytesThatItWrites(t *testing.T) {
	const units = 40
	c, charged := newTestCluster(t, 3), map[string]time.Duration{}
	c.configs[2].Charge = func(user string, took time.Duration) { charged[user] += took }
	c.start(2)
	c.exchangeHellos()
	c.setUser(wire.User{Name: "eve", Write: []string{"e/"}})
	c.put(0, "e/large", string(make([]byte, units*admission.BytesPerUnit)))
	c.runFor(time.Second)
	c.proposeAs("eve", wire.Op{Kind: wire.OpAppend, Key: []byte("e/large"), Value: []byte("x")})
	c.runFor(time.Second)
	require.InDelta(t, units+1, float64(charged["eve"])/float64(admission.TimePerUnit), 1)
}

// laggingStore is a store whose compactions are behind.
type laggingStore struct{ storage.Store }

func (laggingStore) CompactionsLag() bool { return true }

func TestLaggingStoreIsPressure(t *testing.T) {
	c := newTestCluster(t, 3)
	c.configs[2].Store = laggingStore{c.stores[2]}
	c.start(2)
	c.exchangeHellos()
	c.runFor(time.Second)
	require.Equal(t, admission.CompactionBacklog, c.pressureAt(0, 3))
}

// A receiver that hangs or has a full disk must not limit the writes for long.
func TestTransferIsPressureUntilItIsStuck(t *testing.T) {
	c := newSlowTransferCluster(t)
	c.isolate(3)
	c.overwrite(400, 400)
	c.drop = nil
	sendsState := func() bool {
		return c.pressureAt(0, 1) == admission.StateTransfer || c.pressureAt(0, 2) == admission.StateTransfer
	}
	require.False(t, sendsState())
	c.runFor(4 * time.Second)
	require.True(t, sendsState())
	c.isolate(3)
	c.runFor(10 * time.Second)
	require.False(t, sendsState(), "violation of progress: a stuck transfer still causes pressure")
}
