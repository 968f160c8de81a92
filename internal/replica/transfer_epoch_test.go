package replica_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage/memstore"
)

// These tests cover rules M5 to M11, with replicas that are late, new, removed or have lost data.

// If a replica missed the end of its epoch, and the decisions are no longer available at any peer, it must install the
// state of the next epoch. Its own proposals may have taken effect (rule M6).
func TestLaggingReplicaInstallsState(t *testing.T) {
	for _, epochs := range []int{1, 2} {
		c := newTestCluster(t, 3)
		c.putKeys(9, "before")
		c.isolate(3)
		lost := c.put(2, "lost", "value")
		c.runFor(500 * time.Millisecond)
		for range epochs {
			c.awaitReconfigure(c.reconfigure(1, func(m *wire.Members) { m.E = 0 }))
			c.putKeysAtTwoReplicas(9, "missed")
		}
		c.runFor(70 * time.Second) // until the decisions of the epoch are dropped
		c.drop = nil
		c.runFor(15 * time.Second)
		if got := c.epochs()[2]; got != epaxos.Epoch(1+epochs) {
			t.Fatalf("violation of progress: epoch %d; %+v", got, c.nodes[2].Status().Transfer)
		}
		if !c.mustAnswer(lost).Unknown {
			t.Errorf("the end of what it had proposed is %+v", c.mustAnswer(lost))
		}
		id := c.put(2, "found", "value")
		c.runFor(2 * time.Second)
		c.mustAnswer(id)
		c.checkSameState(0, 1, 2)
		if rounds := c.nodes[2].Status().Transfer.CompletedRounds; rounds != 1 {
			t.Errorf("%d states were taken over", rounds)
		}
	}
}

// Rule M17: the receiver decides by this size whether its disk has room.
func TestRestartedSourceAnnouncesTheSizeOfItsHeldState(t *testing.T) {
	c := newRenewingCluster(t, 3)
	c.isolate(3)
	c.overwrite(300, 5) // so much that the others give up its base
	c.awaitReconfigure(c.reconfigure(1, func(m *wire.Members) { m.E = 0 }))
	c.runFor(3 * time.Second)
	c.put(0, "new", "value")
	c.runFor(time.Second)
	require.Less(t, c.stores[0].HeldBytes(), c.stores[0].StateBytes())
	c.crash(0)
	c.crash(1)
	var copies []epaxos.StateChunk
	c.drop = func(e epaxos.Envelope) bool {
		if chunk, ok := e.Message.(epaxos.StateChunk); ok && chunk.SinceGroup == 0 && chunk.TotalBytes > 0 {
			copies = append(copies, chunk)
		}
		return false
	}
	c.exchangeHellos()
	c.runFor(15 * time.Second)
	require.NotEmpty(t, copies)
	require.Equal(t, c.nodes[2].Status().Transfer.Bytes, copies[0].TotalBytes, "violation of boundedness: another size")
}

// The other replicas may have executed a proposal, even if its leader only receives the state at the end of the epoch.
// The leader must not report that the request did not take effect.
func TestUnknownOutcomeIsNotReportedAsAborted(t *testing.T) {
	c := newTestCluster(t, 3)
	c.putKeys(9, "before")
	c.drop = func(e epaxos.Envelope) bool { return e.To == 3 }
	lost := c.put(2, "lost", "value")
	c.runFor(500 * time.Millisecond)
	c.isolate(3)
	for i := range 2 {
		c.nodes[i].Suspect(c.now, 3, true)
	}
	c.runFor(5 * time.Second)
	c.awaitReconfigure(c.reconfigure(1, func(m *wire.Members) { m.E = 0 }))
	c.runFor(70 * time.Second)
	c.drop = nil
	for i := range 2 {
		c.nodes[i].Suspect(c.now, 3, false)
	}
	c.runFor(15 * time.Second)
	id := c.read(2, "lost", wire.Stale, wire.ReadToken{})
	c.runFor(0)
	if c.resultValue(id) != "value" {
		t.Fatal("the test shows nothing: it did not happen")
	}
	if c.mustAnswer(lost).Aborted || !c.mustAnswer(lost).Unknown {
		t.Errorf("violation of once: it happened, and is said to be aborted: %+v", c.mustAnswer(lost))
	}
}

// A replica reaches the end of its epoch by itself while it is still receiving a state. The state must not be
// installed, because other commands have been executed since.
func TestExecutingEpochEndCancelsTransfer(t *testing.T) {
	c := newTestCluster(t, 5)
	// Replica 5 never begins the next epoch, so the others keep holding its first state.
	isolated := func(e epaxos.Envelope) bool { return e.To == 5 || e.From == 5 }
	c.transfer = replica.TransferConfig{ChunkBytes: 300, BytesPerSecond: 150}
	for i := range c.nodes {
		c.crash(i)
	}
	c.exchangeHellos()
	c.drop = isolated
	c.putKeys(40, "some value that takes a few bytes")
	c.drop = func(e epaxos.Envelope) bool { return isolated(e) || e.To == 3 || e.From == 3 }
	c.awaitReconfigure(c.reconfigure(1, func(m *wire.Members) { m.E = 0 }))
	c.drop = func(e epaxos.Envelope) bool { // drop everything that helps to execute the end
		switch e.Message.(type) {
		case epaxos.Ended, epaxos.StateRequest, epaxos.StateChunk:
			return isolated(e)
		default:
			return isolated(e) || e.To == 3
		}
	}
	c.runFor(5 * time.Second)
	if s := c.nodes[2].Status().Transfer; s.Source == 0 || s.Bytes == 0 {
		t.Fatalf("the test shows nothing: %+v", s)
	}
	c.drop = isolated
	c.runFor(4 * time.Second)
	if got := c.epochs()[2]; got != 2 {
		t.Fatalf("the test shows nothing: it is in epoch %d", got)
	}
	var own []epaxos.ProposalID
	for k := range 20 {
		own = append(own, c.put(2, fmt.Sprintf("own%d", k), "value"))
	}
	c.runFor(40 * time.Second)
	for _, id := range own {
		c.mustAnswer(id)
	}
	c.checkSameState(0, 1, 2)
	if s := c.nodes[2].Status().Transfer; s.Source != 0 || s.CompletedRounds != 0 {
		t.Errorf("%+v", s)
	}
}

// putKeysAtTwoReplicas writes at two of three replicas.
func (c *testCluster) putKeysAtTwoReplicas(count int, value string) {
	for k := range count {
		c.put(k%2, fmt.Sprintf("key%03d", k), value)
	}
	c.runFor(time.Second)
}

// If a replica was removed while it was down, it must find out. It must then reject new proposals, and return the
// results of the old ones.
func TestLaggingReplicaLearnsOfItsRemoval(t *testing.T) {
	c := newTestCluster(t, 3)
	c.putKeys(9, "before")
	c.isolate(3)
	lost := c.put(2, "lost", "value")
	c.runFor(500 * time.Millisecond)
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { m.Voters, m.F, m.E = m.Voters[:2], 0, 0 }))
	c.runFor(20 * time.Second)
	c.drop = nil
	c.runFor(15 * time.Second)
	if c.role(2) != replica.Removed || !c.mustAnswer(lost).Aborted {
		t.Fatalf("it is a %v; %+v", c.role(2), c.mustAnswer(lost))
	}
	if err := c.nodes[2].Propose(c.now, newRequest(1000, epaxos.Request{}, nil)); !errors.Is(err, replica.ErrNotVoter) {
		t.Errorf("it proposes: %v", err)
	}
	c.crash(2)
	if c.role(2) != replica.Removed {
		t.Errorf("after a restart it is a %v", c.role(2))
	}
}

// A learner must stop at the beginning of the epoch in which it becomes a voter, even if its source is far ahead (rule
// M11). Thus, it votes with the same initial state as all other voters.
func TestPromotedLearnerGetsInitialState(t *testing.T) {
	c := newTestCluster(t, 3)
	c.putKeys(9, "before")
	member := c.addReplica()
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { addLearner(m, member) }))
	c.exchangeHellos()
	c.runFor(5 * time.Second)
	c.exchangeHellos()
	c.runFor(time.Second)
	if c.role(3) != replica.Learner || !c.nodes[3].ProbationOver() {
		t.Fatalf("it is a %v; %+v", c.role(3), c.nodes[3].Status().Transfer)
	}
	c.isolate(4)
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { addVoter(m, member) }))
	c.putKeys(60, "beyond")
	c.drop = func(e epaxos.Envelope) bool { // the others continue, unnoticed by the learner
		_, transfer := e.Message.(epaxos.StateRequest)
		_, answer := e.Message.(epaxos.StateChunk)
		return (e.To == 4 || e.From == 4) && !transfer && !answer
	}
	for range 5 {
		c.putKeys(10, "further")
	}
	if c.role(3) != replica.Voter {
		t.Fatalf("violation of progress: it is a %v; %+v", c.role(3), c.nodes[3].Status().Transfer)
	}
	want := dumpInitialState(t, c.stores[0])
	for i := 1; i < 4; i++ {
		if got := dumpInitialState(t, c.stores[i]); !slices.Equal(got, want) {
			t.Errorf("violation of order: replica %d began with\n%q, not\n%q", i+1, got, want)
		}
	}
	c.drop = nil
	c.runFor(10 * time.Second)
	c.checkSameState(0, 1, 2, 3)
}

// The state at the beginning of an epoch must be kept until all voters have begun it, even if replicas are restarted
// (rule M9).
func TestInitialStateIsHeldForLaggingVoter(t *testing.T) {
	c := newTestCluster(t, 3)
	c.putKeys(9, "before")
	c.isolate(3)
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { m.E = 0 }))
	want := dumpInitialState(t, c.stores[0])
	for range 4 {
		c.putKeysAtTwoReplicas(20, "after")
		c.runFor(40 * time.Second)
		c.crash(0)
		c.crash(1)
		c.exchangeHellosBetween(0, 1)
		c.runFor(time.Second)
	}
	if got := dumpInitialState(t, c.stores[0]); !slices.Equal(got, want) {
		t.Fatalf("violation of durability: the beginning is now %q", got)
	}
	c.drop = nil
	c.runFor(20 * time.Second)
	for i := range 3 {
		if c.stores[i].Held() != 0 {
			t.Errorf("replica %d holds it though all have begun", i+1)
		}
	}
	c.checkSameState(0, 1, 2)
}

func (c *testCluster) exchangeHellosBetween(i, j int) {
	for _, pair := range [][2]int{{i, j}, {j, i}} {
		require.NoError(c.t, c.nodes[pair[1]].HandleHello(c.now, c.nodes[pair[0]].Hello(epaxos.ReplicaID(pair[1]+1))))
	}
}

// A learner must not write anything before a quorum has sent its hellos. It may have been a voter and lost its disk
// since (rule M10).
func TestLearnerWritesNothingOnProbation(t *testing.T) {
	c := newTestCluster(t, 3)
	c.putKeys(9, "before")
	member := c.addReplica()
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { addLearner(m, member) }))
	c.exchangeHellos()
	c.runFor(2 * time.Second)
	c.exchangeHellos()
	old := c.stores[3].Clone()
	c.isolate(3) // also in the epoch in which the fourth is a learner
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { addVoter(m, member) }))
	c.putKeysAtTwoReplicas(30, "voted upon")
	c.runFor(2 * time.Second)
	if c.role(3) != replica.Voter || c.epochs()[2] != 2 {
		t.Fatalf("it is a %v; epochs %v", c.role(3), c.epochs())
	}
	before := old.LastGroup()
	c.stores[3], c.configs[3].Store = old, old
	c.start(3)
	require.NoError(t, c.nodes[3].HandleHello(c.now, c.nodes[2].Hello(4)))
	c.drop = func(e epaxos.Envelope) bool { return e.From+e.To != 7 } // only between replicas 3 and 4
	c.runFor(20 * time.Second)
	if last := old.LastGroup(); last > before {
		t.Fatalf("violation of promise: on probation the log grows from group %d to %d", before, last)
	}
	if err := c.nodes[3].HandleHello(c.now, c.nodes[1].Hello(4)); !errors.Is(err, replica.ErrDataLost) {
		t.Fatalf("violation of promise: it is greeted with %v, as a %v", err, c.role(3))
	}
}

// States that a replica installs on probation must not make its log long enough to hide a lost vote (rule M10).
func TestStatesInstalledOnProbationHideNoLoss(t *testing.T) {
	c := newTestCluster(t, 3)
	c.putKeys(9, "before")
	member := c.addReplica()
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { addVoter(m, member) }))
	c.checkJoined()
	c.putKeysAtTwoReplicas(4, "voted upon")
	c.runFor(time.Second)
	witness := c.nodes[1].Hello(4)
	require.Greater(t, witness.ReceiverLogPosition.Group, uint64(1))

	fresh := memstore.New(memstore.Options{})
	c.stores[3], c.configs[3].Store = fresh, fresh
	c.start(3)
	for range witness.ReceiverLogPosition.Group {
		c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { m.E = 0 }))
		forgetful := c.nodes[0].Hello(4)
		forgetful.ReceiverLogPosition = wire.LogPosition{}
		require.NoError(t, c.nodes[3].HandleHello(c.now, forgetful))
		c.runFor(10 * time.Second)
	}
	require.False(t, c.nodes[3].ProbationOver())
	require.GreaterOrEqual(t, c.stores[3].LastGroup(), witness.ReceiverLogPosition.Group)
	for _, when := range []string{"before", "after"} {
		if err := c.nodes[3].HandleHello(c.now, witness); !errors.Is(err, replica.ErrDataLost) {
			t.Fatalf("violation of promise: %s a restart, the hello that shows the loss returns %v", when, err)
		}
		c.crash(3)
	}
}

// A replica on probation may install the state of an epoch whose quorum no longer exists. It must then be able to
// install a later one (rule M10).
func TestProbationEndsInALaterEpoch(t *testing.T) {
	c := newTestCluster(t, 3)
	c.putKeys(9, "before")
	member := c.addReplica()
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { addLearner(m, member); m.F, m.E = 0, 0 }))
	c.crash(3)
	c.exchangeHellosBetween(0, 3)
	c.runFor(5 * time.Second)
	require.Equal(t, replica.Learner, c.role(3))

	c.isolate(4)
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { m.F, m.E = 1, 1 }))
	c.isolate(3)
	c.crash(3)
	c.exchangeHellosBetween(0, 3)
	c.exchangeHellosBetween(1, 3)
	require.False(t, c.nodes[3].ProbationOver(), "its own epoch requires all three voters")
	c.runFor(20 * time.Second)
	if got := c.epochs(); got[3] != got[0] || !c.nodes[3].ProbationOver() {
		t.Fatalf("violation of progress: epochs %v; %+v", got, c.nodes[3].Status().Transfer)
	}
	c.crash(3)
	c.exchangeHellos()
	require.True(t, c.nodes[3].ProbationOver(), "its peers must not take the installations for a loss")
}

// A truncation repeats the origin of the state. After a restart, it must not count as an installation on probation:
// the position would go back, and the peers would report a loss.
func TestTruncationAfterInstallationOnProbation(t *testing.T) {
	c := newTestCluster(t, 3)
	member := c.addReplica()
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { addLearner(m, member) }))
	c.exchangeHellos()
	c.runFor(2 * time.Second)
	c.putKeys(9, "before")
	c.runFor(2 * time.Second)

	c.isolate(4)
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { m.E = 0 }))
	c.drop = nil
	c.crash(3)
	c.exchangeHellosBetween(0, 3)
	c.runFor(5 * time.Second)
	require.Equal(t, c.epochs()[0], c.epochs()[3])

	c.isolate(4)
	installed := c.stores[3].LastGroup()
	c.configs[3].Compaction = replica.CompactionConfig{GroupsMin: 1, SegmentGroups: 1}
	c.crash(3)
	c.exchangeHellos()
	for c.stores[3].LastGroup() == installed {
		c.runFor(time.Millisecond)
	}
	require.Equal(t, installed+1, c.nodes[3].LogPosition().Group)
	c.crash(3)
	require.Equal(t, installed+1, c.nodes[3].LogPosition().Group)
}

// On probation, a replica only learns the epoch of a peer from its hello. It must remember this epoch, even if the peer
// sends no state for a long time.
func TestProbationOutlastsSilentSources(t *testing.T) {
	c := newTestCluster(t, 5)
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { m.F, m.E = 1, 1 }))
	c.runFor(time.Second)
	c.isolate(5)
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { m.F, m.E = 2, 2 }))
	c.crash(4)
	c.exchangeHellosBetween(0, 4)
	c.exchangeHellosBetween(1, 4)
	c.runFor(time.Minute)
	require.False(t, c.nodes[4].ProbationOver(), "its own epoch requires four voters")

	c.drop = nil
	c.runFor(time.Minute)
	if got := c.epochs(); got[4] != got[0] || !c.nodes[4].ProbationOver() {
		t.Fatalf("violation of progress: epochs %v; %+v", got, c.nodes[4].Status().Transfer)
	}
}

// A voter must never receive a state from the middle of an epoch, or one that is no longer kept.
func TestUnavailableStateIsReportedAsGone(t *testing.T) {
	c := newTestCluster(t, 3)
	c.putKeys(9, "before")
	member := c.addReplica()
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { addLearner(m, member) }))
	c.exchangeHellos()
	c.runFor(5 * time.Second)
	if c.stores[0].Held() != 0 {
		t.Fatal("the beginning is still kept")
	}
	last := c.stores[0].LastGroup()
	for name, test := range map[string]struct {
		from epaxos.ReplicaID
		ask  epaxos.StateRequest
		gone bool
	}{
		"a voter the beginning":        {2, epaxos.StateRequest{}, true},
		"a voter what has changed":     {2, epaxos.StateRequest{Epoch: 1, SinceGroup: 2}, true},
		"one that is ahead":            {2, epaxos.StateRequest{Epoch: 9}, true},
		"a learner the newest":         {4, epaxos.StateRequest{Epoch: 2}, false},
		"a learner a group long past":  {4, epaxos.StateRequest{Epoch: 2, SinceGroup: 1, AtGroup: last, Repeat: true}, true},
		"a learner a group to come":    {4, epaxos.StateRequest{Epoch: 2, AtGroup: last + 100, Repeat: true}, true},
		"a learner as of another time": {4, epaxos.StateRequest{Epoch: 2, AtGroup: 1, Repeat: true}, true},
	} {
		c.nodes[0].Deliver(c.now, test.from, wire.FrameHeader{}, []epaxos.Message{test.ask})
		messages, err := c.nodes[0].Save(c.now)
		require.NoError(t, err)
		found := 0
		for _, e := range messages {
			if chunk, ok := e.Message.(epaxos.StateChunk); ok && e.To == test.from {
				found++
				if chunk.Unavailable != test.gone {
					t.Errorf("%s: gone is %v, want %v", name, chunk.Unavailable, test.gone)
				}
			}
		}
		if found != 1 {
			t.Errorf("%s: %d answers", name, found)
		}
	}
}

// A transfer must never exceed the configured rate, even with many requests, and each turn must send at most one chunk
// to each peer.
func TestRateOfTransfers(t *testing.T) {
	c := newTestCluster(t, 3)
	c.transfer = replica.TransferConfig{ChunkBytes: 1000, BytesPerSecond: 10_000}
	for i := range c.nodes {
		c.crash(i)
	}
	c.exchangeHellos()
	c.putKeys(60, string(make([]byte, 1000)))
	member := c.addReplica()
	c.isolate(4)
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { addLearner(m, member) }))
	from, bytes := c.now, 0
	for range 2000 {
		c.now += 2 * time.Millisecond
		c.nodes[0].Deliver(c.now, 4, wire.FrameHeader{}, slices.Repeat([]epaxos.Message{epaxos.StateRequest{}}, 3))
		messages, err := c.nodes[0].Save(c.now)
		require.NoError(t, err)
		chunks := 0
		for _, e := range messages {
			if chunk, ok := e.Message.(epaxos.StateChunk); ok && e.To == 4 {
				chunks++
				for _, w := range chunk.Writes {
					bytes += len(w.Key) + len(w.Value)
				}
			}
		}
		if chunks > 1 {
			t.Fatalf("violation of boundedness: %d parts in one turn", chunks)
		}
	}
	if limit := int((c.now-from).Seconds()*10_000) + 3000; bytes > limit || bytes < limit/2 {
		t.Errorf("violation of boundedness: %d bytes in %v", bytes, c.now-from)
	}
}

// A voter decides to release the state that it holds. Before it has saved this, it installs changes that make it a
// learner. If the store kept the state, it could never delete overwritten data.
func TestLearnerReleasesTheHeldStateWhenItInstallsChanges(t *testing.T) {
	c := newTestCluster(t, 3)
	c.configs[2].WriteBackDelay = time.Hour
	c.crash(2)
	c.exchangeHellos()
	c.awaitReconfigure(c.reconfigure(0, func(*wire.Members) {}))
	c.runFor(time.Second)
	c.isolate(3)
	c.awaitReconfigure(c.reconfigure(0, func(*wire.Members) {}))
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) {
		m.Voters, m.Learners, m.F, m.E = m.Voters[:2], m.Voters[2:], 0, 0
	}))
	require.NotZero(t, c.stores[2].Held(), "the test shows nothing")
	c.drop = nil
	c.runFor(20 * time.Second)
	require.Equal(t, replica.Learner, c.role(2))
	require.Zero(t, c.stores[2].Held(), "violation of boundedness: a state is still held")
}

// If the source of a new learner crashes, another voter must only send the changes. During a full copy, the learner
// could not vote after its promotion, although the quorum would need it.
func TestNewLearnerOnlyGetsChangesFromAnotherSource(t *testing.T) {
	for _, promoted := range []bool{false, true} {
		c := newTestCluster(t, 3)
		c.putKeys(90, strings.Repeat("v", 1000))
		member := c.addReplica()
		c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { addLearner(m, member) }))
		c.exchangeHellos()
		c.runFor(3 * time.Second)
		c.exchangeHellos()
		c.putKeys(3, "later")
		require.Greater(t, c.nodes[0].Status().Transfer.SentBytes, uint64(90_000), "the first voter is the source")

		c.nodes[0] = nil
		c.put(1, "after", "the crash")
		if promoted {
			c.reconfigure(1, func(m *wire.Members) { addVoter(m, member) })
		}
		c.runFor(time.Minute)
		c.checkSameState(1, 2, 3)
		require.Less(t, c.nodes[1].Status().Transfer.SentBytes+c.nodes[2].Status().Transfer.SentBytes, uint64(10_000))
	}
}
