package replica_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/admission"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/verification/longtest"
)

// These tests cover rules M16 and M17, with a voter that is absent or too slow.

const (
	smallRetainBytes = 40 << 10
	valueBytes       = 1 << 10
)

// newRenewingCluster returns a cluster that begins a new epoch after about 20 values that a voter has missed.
func newRenewingCluster(t *testing.T, replicas int) *testCluster {
	t.Helper()
	c := newTestCluster(t, replicas)
	c.transfer = replica.TransferConfig{ChunkBytes: valueBytes}
	for i := range c.nodes {
		c.configs[i].RetainBytes = smallRetainBytes
		c.crash(i)
	}
	c.exchangeHellos()
	return c
}

// overwrite writes values to some keys in turn, ten per second, at the first two replicas. Each write must succeed, and
// what these replicas keep for the others must stay within its limits.
func (c *testCluster) overwrite(count, keys int) {
	c.t.Helper()
	for k := range count {
		id := c.put(k%2, fmt.Sprintf("key%03d", k%keys), strings.Repeat(string(rune('a'+k%26)), valueBytes))
		c.runFor(100 * time.Millisecond)
		if a := c.mustAnswer(id); a.Aborted || a.Unknown {
			c.t.Fatalf("violation of progress: write %d ends with %+v", k, a)
		}
		for i := range 2 {
			s, diskMax := c.nodes[i].Status(), 2*c.stores[i].StateBytes()+smallRetainBytes*3/2
			if s.RetainedBytes > smallRetainBytes*3/2 || s.OldStateBytes > diskMax {
				c.t.Fatalf("violation of boundedness: replica %d keeps %d bytes in memory and %d on disk", i+1, s.RetainedBytes,
					s.OldStateBytes)
			}
		}
	}
}

// awaitReturn reconnects the third replica, checks that it votes again, and returns how much all others have sent.
func (c *testCluster) awaitReturn() (sentBytes uint64) {
	c.t.Helper()
	c.drop = nil
	c.exchangeHellos()
	c.runFor(20 * time.Second)
	id := c.put(2, "returned", "yes")
	c.runFor(2 * time.Second)
	c.mustAnswer(id)
	c.checkSameState(0, 1, 2)
	for i, n := range c.nodes {
		sentBytes += n.Status().Transfer.SentBytes
		require.Less(c.t, n.Status().OldStateBytes, uint64(valueBytes), "replica %d still keeps old states", i+1)
	}
	return sentBytes
}

func TestHealthyClusterKeepsItsEpoch(t *testing.T) {
	c := newRenewingCluster(t, 3).withoutHomes()
	c.overwrite(300, 10)
	require.Equal(t, []epaxos.Epoch{1, 1, 1}, c.epochs())
}

func TestShrinkingStateCausesNoRenewal(t *testing.T) {
	c := newRenewingCluster(t, 3)
	c.overwrite(100, 100)
	c.isolate(3) // so that the others hold the first state of the next epoch
	c.nodes[0].Suspect(c.now, 3, true)
	c.nodes[1].Suspect(c.now, 3, true)
	c.reconfigure(0, func(*wire.Members) {})
	c.runFor(5 * time.Second)
	epochs := c.epochs()
	for i := range 30 {
		c.submit(0, wire.Op{Kind: wire.OpDelete, Key: fmt.Appendf(nil, "key%03d", i)}, false)
		c.runFor(200 * time.Millisecond)
	}
	require.Equal(t, epochs, c.epochs(), "violation of progress: renewals, although no running voter is behind")
}

func TestLongOutageCostsABoundedAmount(t *testing.T) {
	c := newRenewingCluster(t, 3)
	c.overwrite(10, 10)
	c.isolate(3)
	c.overwrite(1500, 10)
	require.InDelta(t, 65, int(c.epochs()[0]), 20, "renewals")
	require.Less(t, c.nodes[0].Status().LogBytes, 5<<20, "violation of boundedness: the log")
	require.Greater(t, c.nodes[0].Status().LargestLag.Duration, 2*time.Minute)
	c.awaitReturn()
}

// Rule M16.
func TestOutageTakesLessMemoryDuringAShortage(t *testing.T) {
	c := newRenewingCluster(t, 3)
	c.nodes[1].SetPressure(admission.LowMemory)
	c.isolate(3)
	c.nodes[1].Suspect(c.now, 3, true)
	c.overwrite(18, 1)
	require.Equal(t, []epaxos.Epoch{1, 1, 1}, c.epochs(), "a brief outage must not cause a transfer")
	c.overwrite(40, 1)
	for range 100 {
		c.nodes[1].Suspect(c.now, 3, true)
		c.overwrite(1, 1)
		require.Less(t, c.nodes[1].Status().RetainedBytes, smallRetainBytes*3/4, "violation of boundedness: commands")
	}
	c.nodes[1].Suspect(c.now, 3, false)
	c.awaitReturn()
}

// Small commands that write much, or delete much, use up the disk long before the memory.
func TestOldStatesCauseARenewal(t *testing.T) {
	c := newRenewingCluster(t, 3).withoutHomes()
	c.overwrite(200, 200)
	c.runFor(3 * time.Second)
	c.isolate(3)
	c.submit(0, wire.Op{Kind: wire.OpDeleteRange, Key: []byte("key"), End: []byte("kez"), Limit: 1000}, false)
	c.runFor(5 * time.Second)
	require.EqualValues(t, 2, c.epochs()[0])
	require.Zero(t, c.nodes[0].Status().OldStateBytes)
	c.awaitReturn()
}

// The state is much larger than the garbage, so only the limit for the versions of one key applies.
func TestAbsentVoterDoesNotPinUnlimitedVersionsOfAKey(t *testing.T) {
	for _, test := range []struct {
		keys, versionsMax int
		down, kept        bool
	}{{1, 16, true, false}, {50, 16, true, true}, {1, 16, false, false}, {1, 160, false, true}} {
		c := newRenewingCluster(t, 3)
		for i := range c.nodes {
			c.configs[i].Snapshots.VersionBytesMax = test.versionsMax * valueBytes
			c.crash(i)
		}
		c.exchangeHellos()
		c.overwrite(200, 200)
		c.runFor(time.Minute)
		c.isolate(3)
		c.nodes[0].Suspect(c.now, 3, test.down)
		c.overwrite(100, test.keys)
		old := c.nodes[0].Status().OldStateBytes
		require.Equal(t, test.kept, old > 16*valueBytes, "violation of boundedness: %+v keeps %d bytes", test, old)
		c.nodes[0].Suspect(c.now, 3, false)
		c.awaitReturn()
	}
}

// With a version for each write, the transfer would lose its state again and again.
func TestHotKeyDoesNotKeepOutAVoter(t *testing.T) {
	c := newRenewingCluster(t, 3)
	c.transfer.BytesPerSecond = 15 * valueBytes
	for i := range c.nodes {
		c.configs[i].Snapshots.VersionBytesMax = 70 * valueBytes
		c.crash(i)
	}
	c.exchangeHellos()
	c.isolate(3)
	c.overwrite(200, 200)
	c.drop = nil
	c.overwrite(400, 1)
	require.Equal(t, c.epochs()[0], c.epochs()[2], "violation of progress: the voter has not returned")
}

// The outage includes several renewals, deletions, and a restart of all replicas.
func TestShortOutageOnlyCostsTheChanges(t *testing.T) {
	for _, changed := range []int{5, 60} { // few changes stay in the receiver's memory; many are staged in its store
		c := newRenewingCluster(t, 3)
		c.overwrite(400, 400)
		c.runFor(3 * time.Second)
		c.isolate(3)
		c.submit(0, wire.Op{Kind: wire.OpDeleteRange, Key: []byte("key390"), End: []byte("kez"), Limit: 1000}, false)
		c.overwrite(100, changed)
		c.runFor(time.Second)
		for i := range c.nodes {
			c.crash(i)
		}
		require.Greater(t, c.epochs()[0], epaxos.Epoch(3))
		require.InDelta(t, changed*valueBytes, c.awaitReturn(), 2*valueBytes)
	}
}

// observedStore calls a function after each save.
type observedStore struct {
	storage.Store
	afterSave func()
}

func (s observedStore) Save(batch storage.Batch) error {
	defer s.afterSave()
	return s.Store.Save(batch)
}

// A replica can crash after any save, so none may contain only a part of the changes (rule M10).
func TestChangesAreInstalledInOneSave(t *testing.T) {
	c := newRenewingCluster(t, 3)
	c.overwrite(100, 100)
	c.runFor(3 * time.Second)
	c.isolate(3)
	c.put(0, "first", "new")
	c.put(0, "last", "new")
	c.overwrite(100, 3)
	c.configs[2].Store = observedStore{c.stores[2], func() {
		saved := strings.Join(dumpStore(t, c.stores[2]), " ")
		require.Equal(t, strings.Contains(saved, "first"), strings.Contains(saved, "last"),
			"violation of durability: a part of the changes is saved")
	}}
	c.start(2)
	require.Less(t, c.awaitReturn(), uint64(10*valueBytes), "it has received a full state")
}

// newSlowTransferCluster returns three renewing voters, of which the first two transfer 30 values per second.
func newSlowTransferCluster(t *testing.T) *testCluster {
	t.Helper()
	c := newRenewingCluster(t, 3)
	c.transfer.BytesPerSecond = 30 * valueBytes
	c.crash(0)
	c.crash(1)
	c.exchangeHellos()
	return c
}

// The transfer is three times as fast as the writes, but takes much longer than an epoch lasts.
func TestTransferOutlastsRenewals(t *testing.T) {
	c := newSlowTransferCluster(t)
	c.isolate(3)
	c.overwrite(1600, 400)
	before := c.epochs()[0]
	c.drop = nil
	c.overwrite(400, 400)
	epochs := c.epochs()
	require.Greater(t, epochs[0], before+4)
	require.Equal(t, epochs[0], epochs[2], "violation of progress: %+v", c.nodes[2].Status().Transfer)
	c.overwrite(100, 400)
	require.Equal(t, epochs, c.epochs(), "the voter does not keep up")
	require.Less(t, c.awaitReturn(), uint64(2*400*valueBytes), "the transfer has started again")
}

// The source fails for good while the voter returns. The cluster must continue with the voter.
func TestSecondFailureDuringReturn(t *testing.T) {
	c := newRenewingCluster(t, 3)
	c.overwrite(400, 400)
	c.runFor(3 * time.Second)
	c.isolate(3)
	c.overwrite(100, 60)
	chunks, source := 0, epaxos.ReplicaID(0)
	c.drop = func(e epaxos.Envelope) bool {
		if _, is := e.Message.(epaxos.StateChunk); is && source == 0 {
			chunks++
			if chunks == 40 {
				source = e.From
			}
		}
		return e.From == source || e.To == source
	}
	c.runFor(5 * time.Second)
	require.NotZero(t, source)
	survivor := 2 - int(source)
	c.nodes[survivor].Suspect(c.now, source, true)
	c.nodes[2].Suspect(c.now, source, true)
	id := c.put(survivor, "after", "both")
	c.runFor(15 * time.Second)
	c.mustAnswer(id)
	c.checkSameState(survivor, 2)
	require.Less(t, c.nodes[survivor].Status().Transfer.SentBytes, uint64(65*valueBytes))
}

// The voter works, but its link is slower than the writes. It must not hold up the others, or fill their disks.
func TestVoterThatIsAlwaysTooSlow(t *testing.T) {
	longtest.Slow(t)
	c := newRenewingCluster(t, 3)
	var freeAt time.Duration
	c.drop = func(e epaxos.Envelope) bool {
		_, chunk := e.Message.(epaxos.StateChunk)
		if e.To != 3 || !chunk && epaxos.CommandOf(e.Message) == nil {
			return false
		}
		if c.now < freeAt {
			return true
		}
		freeAt = c.now + 500*time.Millisecond
		return false
	}
	c.overwrite(1500, 50)
	require.Less(t, c.nodes[2].Status().RetainedBytes, smallRetainBytes*3/2)
	c.awaitReturn()
}

// A voter that needs a state would drop the commands of the current epoch.
func TestNoCommandsAreSentToAVoterThatIsBehind(t *testing.T) {
	c := newRenewingCluster(t, 3)
	c.isolate(3)
	c.overwrite(100, 10)
	c.drop = func(e epaxos.Envelope) bool {
		if e.To == 3 && epaxos.CommandOf(e.Message) != nil {
			t.Fatalf("%T is sent", e.Message)
		}
		return e.To == 3 || e.From == 3
	}
	c.overwrite(100, 10)
}

// If changes do not lead to the state of their source, the voter must not install them, and must get the whole state.
func TestChangesOnAWrongStateAreRefused(t *testing.T) {
	c := newRenewingCluster(t, 3)
	c.overwrite(100, 100)
	c.runFor(3 * time.Second)
	c.isolate(3)
	stray := storage.Write{Key: []byte("\x00stray"), Value: []byte("x")}
	require.NoError(t, c.stores[2].Save(storage.Batch{Group: wire.AppendGroup(nil, &wire.Group{}), Writes: []storage.Write{stray}}))
	c.crash(2)
	c.overwrite(60, 5)
	require.Greater(t, c.awaitReturn(), uint64(100*valueBytes))
}

// The sources restart while the voter is behind in their epoch. They must not take their newest state for its base.
func TestRestartDoesNotAdvanceTheBase(t *testing.T) {
	c := newRenewingCluster(t, 3)
	c.overwrite(200, 200)
	c.runFor(3 * time.Second)
	c.isolate(3)
	c.put(0, "missed", "before the restart")
	c.runFor(time.Second)
	c.crash(0)
	c.crash(1)
	c.exchangeHellos()
	c.runFor(time.Second)
	c.overwrite(100, 5)
	require.Less(t, c.awaitReturn(), uint64(10*valueBytes), "violation of boundedness: a full copy")
}

// A renewal that is ordered before the open commands aborts them. They are proposed again, so it would free nothing.
func TestOpenCommandsAloneCauseNoRenewal(t *testing.T) {
	c := newRenewingCluster(t, 3)
	c.drop = func(e epaxos.Envelope) bool { return !epaxos.InstanceOf(e.Message).IsZero() }
	id := c.put(0, "large", strings.Repeat("v", 2*smallRetainBytes))
	c.runFor(500 * time.Millisecond)
	require.Equal(t, 1, c.nodes[0].Status().Stats.InFlight, "violation of progress: commands in flight")
	c.drop = nil
	c.runFor(5 * time.Second)
	c.mustAnswer(id)
}
