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

// The first replica to execute the end of an epoch reports this and then crashes. The other replicas must still be able
// to commit the end, because a quorum of the old epoch is alive (rule M8).
func TestFirstReplicaOfAnEpochCrashes(t *testing.T) {
	c := newTestCluster(t, 3)
	c.put(0, "a", "1")
	c.runFor(time.Second)
	var endSent bool
	c.drop = func(e epaxos.Envelope) bool {
		_, ended := e.Message.(epaxos.Ended)
		endSent = endSent || ended
		_, commits := e.Message.(epaxos.Commit)
		_, gossips := e.Message.(epaxos.Gossip)
		return e.From == 1 && (commits || gossips)
	}
	c.reconfigure(0, func(m *wire.Members) { m.E = 0 })
	for !endSent {
		c.runFor(0)
	}
	if got := c.epochs(); !slices.Equal(got, []epaxos.Epoch{2, 1, 1}) {
		t.Fatalf("epochs %v", got)
	}
	c.nodes[0], c.drop = nil, nil
	for _, n := range c.nodes[1:] {
		n.Suspect(c.now, 1, true)
	}
	c.runFor(30 * time.Second)
	if got := c.epochs(); !slices.Equal(got, []epaxos.Epoch{0, 2, 2}) {
		t.Fatalf("violation of progress: two of three are alive, and their epochs are %v", got)
	}
	after := c.put(1, "a", "2")
	c.runFor(time.Second)
	c.mustAnswer(after)
}

// If a Reconfigure was committed before a crash, the replay executes it. The group that saves it at the end of
// probation has to keep the state at the end of the epoch (rule M9).
func TestReplayedReconfigureHoldsInitialState(t *testing.T) {
	for _, flushed := range []bool{false, true} {
		c := newTestCluster(t, 3)
		c.put(0, "a", "1")
		c.runFor(time.Second)
		c.drop = func(e epaxos.Envelope) bool {
			_, commits := e.Message.(epaxos.Commit)
			return commits
		}
		c.reconfigure(0, func(m *wire.Members) { m.E = 0 })
		c.runUntilCommitted()
		c.crash(0)
		c.exchangeHellos()
		c.now += time.Second
		if flushed {
			require.NoError(t, c.nodes[0].Flush())
		} else {
			_, err := c.nodes[0].Save(c.now)
			require.NoError(t, err)
		}
		c.crash(0)
		if m, _ := c.nodes[0].Members(); m.Epoch != 2 {
			t.Fatalf("the test does not reach the second epoch, but %d", m.Epoch)
		}
		if held := c.stores[0].Held(); held == 0 {
			t.Errorf("flushed %v: the state at the end of the epoch is not held", flushed)
		}
	}
}

// The disk is full when a replica executes the end of its epoch, so the group is kept for later. If a leader is
// suspected after that, the replica must no longer make any promises in this epoch (rule M7).
func TestSuspicionAfterTheEndOfAnEpoch(t *testing.T) {
	c := newTestCluster(t, 3)
	c.drop = func(e epaxos.Envelope) bool { return e.To == 2 }
	c.reconfigure(2, func(m *wire.Members) { m.E = 0 })
	c.turn(2)
	c.put(1, "a", "1") // comes after the Reconfigure, and stays undecided
	for _, i := range []int{1, 2, 0} {
		c.turn(i)
	}
	n := c.nodes[2]
	if _, err := n.Save(c.now); err != nil {
		t.Fatal(err)
	}
	c.stores[2].SetFull(true)
	if _, err := n.Execute(c.now); err != nil || n.DiskFull() == nil {
		t.Fatalf("%v, %v: the test does not reach the end of the epoch", err, n.DiskFull())
	}
	n.Suspect(c.now, 2, true)
	c.stores[2].SetFull(false)
	c.turn(2)
	if got := c.epochs(); got[2] != 2 {
		t.Fatalf("epochs %v", got)
	}
	ended := false
	err := c.stores[2].Groups(func(number uint64, body []byte) error {
		g, err := wire.DecodeGroup(body)
		if ended && len(g.Records) > 0 && g.Records[0].ID.Epoch == 1 {
			t.Errorf("violation of promise: group %d contains a record of the ended epoch: %+v", number, g.Records[0])
		}
		ended = ended || slices.Contains(g.Executed, epaxos.InstanceID{Epoch: 1, Replica: 3, Slot: 1})
		return err
	})
	if err != nil || !ended {
		t.Fatalf("%v; the end is saved: %v", err, ended)
	}
}

// runUntilCommitted runs the first replica until its proposal has been committed and saved.
func (c *testCluster) runUntilCommitted() {
	c.t.Helper()
	// All votes arrive in one turn. The next Save makes the decision durable.
	for range 2 {
		messages, err := c.nodes[0].Save(c.now)
		require.NoError(c.t, err)
		for _, e := range slices.Clone(messages) {
			c.nodes[e.To-1].Deliver(c.now, 1, wire.FrameHeader(c.nodes[0].LogPosition()), []epaxos.Message{e.Message})
		}
		for i := 1; i < 3; i++ {
			c.turn(i)
		}
	}
}

// A lagging replica contacts the leader of a column first. That leader has been restarted in the next epoch and has
// dropped this one. Any replica that still has the decision must respond instead (rule M7).
func TestLaggingReplicaCatchesUpAfterLeaderRestart(t *testing.T) {
	c := newTestCluster(t, 3)
	c.put(0, "a", "1")
	c.runFor(time.Second)
	c.drop = func(e epaxos.Envelope) bool { return e.To == 3 || e.From == 3 }
	c.put(0, "a", "2")
	c.reconfigure(0, func(m *wire.Members) { m.E = 0 })
	c.runFor(time.Second)
	c.crash(0)
	c.drop = nil
	c.exchangeHellos()
	c.runFor(30 * time.Second)
	if got := c.epochs(); !slices.Equal(got, []epaxos.Epoch{2, 2, 2}) {
		t.Fatalf("violation of progress: replica 2 knows all that was decided, and the epochs are %v", got)
	}
}

// A replica that has missed the end of an epoch must learn of it without a new connection, because the others no
// longer respond as voters of that epoch (rule M7).
func TestEndedEpochIsReported(t *testing.T) {
	c := newTestCluster(t, 3)
	c.isolate(3)
	c.reconfigure(0, func(m *wire.Members) { m.E = 0 })
	c.runFor(time.Second)
	require.Equal(t, []epaxos.Epoch{2, 2, 1}, c.epochs())
	c.drop = func(e epaxos.Envelope) bool { // messages of the next epoch would also reveal the end
		_, ended := e.Message.(epaxos.Ended)
		return e.To == 3 && !ended && epaxos.EpochOf(e.Message) == 2
	}
	c.runFor(10 * time.Second)
	require.Equal(t, []epaxos.Epoch{2, 2, 2}, c.epochs(), "violation of progress: nobody reports the end")
}

// Two replicas have begun an epoch but still receive messages of the previous one. They must not respond with Ended
// to each other forever.
func TestEndedIsNotSentForever(t *testing.T) {
	c := newTestCluster(t, 3)
	c.drop = func(e epaxos.Envelope) bool { return e.To == 3 || e.From == 3 }
	c.reconfigure(0, func(m *wire.Members) { m.E = 0 })
	c.runFor(time.Second)
	endedSent := 0
	c.drop = func(e epaxos.Envelope) bool {
		if _, ended := e.Message.(epaxos.Ended); ended && e.To != 3 {
			endedSent++
		}
		return e.To == 3 || e.From == 3
	}
	for range 10 {
		old := epaxos.Gossip{Epoch: 1}
		c.nodes[0].Deliver(c.now, 2, wire.FrameHeader{}, []epaxos.Message{old})
		c.runFor(time.Second)
	}
	if endedSent > 0 {
		t.Errorf("%d times", endedSent)
	}
}

// All members are replaced at once. The removed ones must continue to run until the new ones have the state, even if
// the reports of the new ones are lost for a while (rule M12).
func TestRemovedReplicasStayWhileNeeded(t *testing.T) {
	c := newTestCluster(t, 3)
	c.put(0, "a", "1")
	c.runFor(time.Second)
	var fresh []wire.Member
	for range 3 {
		fresh = append(fresh, c.addReplica())
	}
	partitioned := true
	c.drop = func(e epaxos.Envelope) bool {
		_, ended := e.Message.(epaxos.Ended)
		return partitioned && (e.From > 3) != (e.To > 3) || ended && e.From > 3 && c.now < 40*time.Second
	}
	c.reconfigure(0, func(m *wire.Members) { m.Voters, m.NextReplica, m.E = fresh, 7, 0 })
	c.runFor(10 * time.Second)
	for i, n := range c.nodes[:3] {
		if c.role(i) != replica.Removed || n.MayRetire() {
			t.Fatalf("replica %d is %v; dispensable: %v, though nobody else has the state", i+1, c.role(i), n.MayRetire())
		}
	}
	partitioned = false
	for c.now < 35*time.Second {
		c.exchangeHellos()
		c.runFor(time.Second)
	}
	if got := c.epochs(); !slices.Equal(got, []epaxos.Epoch{2, 2, 2, 2, 2, 2}) {
		t.Fatalf("epochs %v", got)
	}
	id := c.put(3, "a", "2")
	c.runFor(10 * time.Second)
	c.mustAnswer(id)
	for i, n := range c.nodes[:3] {
		if !n.MayRetire() {
			t.Errorf("replica %d would stay for ever", i+1)
		}
	}
}

// Only one voter of the next epoch has begun it, and is then lost. A demoted voter must not have copied its state,
// whether or not it has executed the end itself, because the other voters need it to begin (rule M11).
func TestDemotedVoterDoesNotFollowTooEarly(t *testing.T) {
	for _, executesEnd := range []bool{true, false} {
		c := newTestCluster(t, 3)
		c.put(0, "a", "1")
		c.installAtSecondReplica()
		fresh := c.addReplica()
		c.drop = func(e epaxos.Envelope) bool {
			_, commit := e.Message.(epaxos.Commit)
			return e.From == 1 || e.To == 1 || e.From == 4 || e.To == 4 || commit && !executesEnd
		}
		c.reconfigure(2, func(m *wire.Members) {
			m.Voters, m.Learners, m.NextReplica = []wire.Member{m.Voters[0], m.Voters[2], fresh}, m.Voters[1:2], 5
		})
		c.runFor(10 * time.Second)
		require.EqualValues(t, 4, c.epochs()[2], "the test shows nothing")
		c.crash(1) // it forgets the decisions of the previous epoch, and finds an old origin in its log
		c.exchangeHellosBetween(1, 2)
		c.exchangeHellosBetween(1, 0) // ends its probation
		c.runFor(10 * time.Second)
		c.isolate(3)
		for range 30 {
			c.exchangeHellosBetween(0, 1)
			if c.nodes[1].Status().Members.Epoch == 4 {
				c.exchangeHellosBetween(1, 3)
			}
			if c.nodes[0].Status().Members.Epoch == 4 {
				c.exchangeHellosBetween(0, 3)
			}
			c.runFor(time.Second)
		}
		require.Equal(t, []epaxos.Epoch{4, 4, 4, 4}, c.epochs(), "violation of progress: executesEnd is %v", executesEnd)
	}
}

// installAtSecondReplica makes replica 2 miss two epochs, and install a state of replica 3.
func (c *testCluster) installAtSecondReplica() {
	c.isolate(2)
	for range 2 {
		c.awaitReconfigure(c.reconfigure(0, func(*wire.Members) {}))
	}
	c.drop = nil
	c.exchangeHellos()
	c.runFor(10 * time.Second)
	require.Positive(c.t, c.nodes[2].Status().Transfer.SentBytes, "the test shows nothing")
}

// A replica that leaves a cluster of four commits the end of the epoch with two other replicas, but is disconnected
// from them before they learn of the decision. The fourth replica has crashed. Without the removed replica, the two
// don't have a quorum.
func TestRemovedReplicaCompletesAQuorum(t *testing.T) {
	c := newTestCluster(t, 4)
	c.put(0, "a", "1")
	c.runFor(time.Second)
	c.nodes[3] = nil
	for _, n := range c.nodes[:3] {
		n.Suspect(c.now, 4, true)
	}
	cut, endedSent := false, map[epaxos.ReplicaID]bool{}
	c.drop = func(e epaxos.Envelope) bool {
		_, commits := e.Message.(epaxos.Commit)
		if _, ended := e.Message.(epaxos.Ended); ended && e.To == 1 && !endedSent[e.From] {
			endedSent[e.From] = true
			return true
		}
		return e.From == 1 && commits || cut && (e.From == 1) != (e.To == 1)
	}
	c.reconfigure(0, func(m *wire.Members) { m.Voters, m.F, m.E = m.Voters[1:], 1, 0 })
	for c.role(0) != replica.Removed {
		c.runFor(0)
		c.now += 10 * time.Millisecond
	}
	cut = true
	c.runFor(20 * time.Second)
	if got := c.epochs(); !slices.Equal(got, []epaxos.Epoch{2, 1, 1, 0}) {
		t.Fatalf("epochs %v: the test shows nothing", got)
	}
	if c.nodes[0].MayRetire() {
		t.Fatal("it leaves two of four behind, who need three")
	}
	cut = false
	c.runFor(20 * time.Second)
	if got := c.epochs(); !slices.Equal(got, []epaxos.Epoch{2, 2, 2, 0}) {
		t.Fatalf("epochs %v", got)
	}
	if !c.nodes[0].MayRetire() {
		t.Error("it would stay for ever")
	}
}

// A lagging replica requests a state, and the source crashes. If the lagging replica receives the missing decisions
// after all, it must cancel the transfer.
func TestUnneededTransferIsCancelled(t *testing.T) {
	c := newTestCluster(t, 3)
	c.put(0, "a", "1")
	c.runFor(time.Second)
	c.drop = func(e epaxos.Envelope) bool { return e.From == 3 || e.To == 3 }
	c.reconfigure(1, func(m *wire.Members) { m.E = 0 })
	c.runFor(2 * time.Second)
	c.drop = func(e epaxos.Envelope) bool {
		switch e.Message.(type) {
		case epaxos.StateChunk:
			return true
		case epaxos.Gossip, epaxos.Commit:
			return e.To == 3
		default:
			return false
		}
	}
	for c.nodes[2].Status().Transfer.Source == 0 {
		c.runFor(100 * time.Millisecond)
	}
	dead := c.nodes[2].Status().Transfer.Source
	c.drop = func(e epaxos.Envelope) bool { return e.From == dead || e.To == dead }
	c.runFor(10 * time.Second)
	if got := c.epochs(); got[2] != 2 {
		t.Fatalf("epochs %v", got)
	}
	if source := c.nodes[2].Status().Transfer.Source; source != 0 {
		t.Errorf("it still asks replica %d, which is dead, for a state that it has", source)
	}
}

// The first replica to execute the end of an epoch continues immediately. The other replicas must keep its messages
// until they begin the epoch, because clients would notice the time until they are repeated.
func TestNextEpochMessagesAreBuffered(t *testing.T) {
	c := newTestCluster(t, 3)
	c.put(0, "a", "1")
	c.runFor(time.Second)
	c.reconfigure(0, func(m *wire.Members) { m.E = 0 })
	for i := range c.nodes {
		c.turn(i) // the others vote
	}
	for slices.Equal(c.epochs(), []epaxos.Epoch{1, 1, 1}) {
		c.turn(0)
	}
	early := c.put(0, "a", "2")
	for c.turn(0) {
	}
	if got := c.epochs(); !slices.Equal(got, []epaxos.Epoch{2, 1, 1}) {
		t.Fatalf("epochs %v: the others should not have executed the end yet", got)
	}
	c.runFor(100 * time.Millisecond) // before the messages are repeated
	c.mustAnswer(early)
}

// A hello must not be changed while another goroutine is sending it.
func TestHelloDoesNotChange(t *testing.T) {
	c := newTestCluster(t, 3)
	hello := c.nodes[0].Hello(2)
	c.reconfigure(0, func(m *wire.Members) { m.E = 0 })
	c.runFor(2 * time.Second)
	if got := c.epochs(); got[0] != 2 || hello.Epoch() != 1 {
		t.Errorf("in epoch %d, a hello from epoch 1 says %d", got[0], hello.Epoch())
	}
}

// All replicas must move to the next epoch with their state, and continue to work.
func TestEpochEnds(t *testing.T) {
	c := newTestCluster(t, 3)
	c.put(0, "a", "before")
	c.runFor(time.Second)
	id := c.reconfigure(1, func(m *wire.Members) { m.F, m.E = 0, 0 })
	c.runFor(2 * time.Second)
	result, err := wire.DecodeControlResult(c.mustAnswer(id).Result)
	if err != nil || result.RefusalReason != "" || result.Members.Epoch != 2 {
		t.Fatalf("%+v, %v", result, err)
	}
	if got := c.epochs(); !slices.Equal(got, []epaxos.Epoch{2, 2, 2}) {
		t.Fatalf("epochs %v", got)
	}
	before := c.encodedValue(0, "a")
	after := c.put(2, "a", "after")
	c.runFor(time.Second)
	c.mustAnswer(after)
	for i := range c.nodes {
		c.crash(i)
	}
	c.exchangeHellos()
	if got := c.epochs(); !slices.Equal(got, []epaxos.Epoch{2, 2, 2}) {
		t.Fatalf("after a crash of all: epochs %v", got)
	}
	if after := c.encodedValue(1, "a"); after == before {
		t.Errorf("the write of the second epoch is lost: %s", after)
	}
}

// If a command has not been finished at the end of an epoch, it must be proposed again, provided that its leader is
// still a member. Otherwise, it is aborted. It must take effect only once (rule M6).
func TestUnfinishedCommandMovesToNextEpoch(t *testing.T) {
	c := newTestCluster(t, 3)
	change := c.reconfigure(0, func(m *wire.Members) { m.Voters, m.F, m.E = m.Voters[:2], 0, 0 })
	var kept, left []epaxos.ProposalID
	for k := range 5 {
		kept = append(kept, c.put(1, "k", fmt.Sprint(k)))
		left = append(left, c.put(2, "k", fmt.Sprint(10+k)))
	}
	c.runFor(5 * time.Second)
	c.mustAnswer(change)
	aborted := 0
	for i := range kept {
		if c.mustAnswer(kept[i]).Aborted {
			t.Errorf("aborted at a member")
		}
		if c.mustAnswer(left[i]).Aborted {
			aborted++
		}
	}
	t.Logf("%d aborted", aborted)
	if _, role := c.nodes[2].Members(); role != replica.Removed {
		t.Errorf("the third is %v", role)
	}
	if err := c.nodes[2].Propose(c.now, newRequest(1000, epaxos.Request{}, nil)); err == nil {
		t.Error("one that was removed proposes")
	}
}

// If there are two membership changes at the same time, the same one must win on all replicas, and the other must be
// rejected.
func TestRacingReconfigures(t *testing.T) {
	c := newTestCluster(t, 3)
	a := c.reconfigure(0, func(m *wire.Members) { m.Voters, m.F, m.E = m.Voters[:2], 0, 0 })
	b := c.reconfigure(1, func(m *wire.Members) { m.F, m.E = 0, 0 })
	c.runFor(5 * time.Second)
	won := 0
	for _, id := range []epaxos.ProposalID{a, b} {
		answer := c.mustAnswer(id)
		if answer.Aborted {
			continue
		}
		result, err := wire.DecodeControlResult(answer.Result)
		require.NoError(t, err)
		if result.RefusalReason == "" {
			won++
		}
	}
	if won != 1 {
		t.Errorf("%d of two won", won)
	}
	if got := c.epochs(); !slices.Equal(got, []epaxos.Epoch{2, 2, 2}) {
		t.Fatalf("epochs %v", got)
	}
}

// After a membership change has been refused, it must no longer hold back proposals (rule M5), even if all replicas are
// restarted and find it in their logs.
func TestRefusedReconfigureDoesNotBlockProposals(t *testing.T) {
	c := newTestCluster(t, 3).withoutHomes()
	refused := c.reconfigure(0, func(m *wire.Members) { m.Epoch++ })
	c.runFor(time.Second)
	if result, err := wire.DecodeControlResult(c.mustAnswer(refused).Result); err != nil || result.RefusalReason == "" {
		t.Fatalf("%+v, %v", result, err)
	}
	for _, restarted := range []bool{false, true} {
		for i := range c.nodes {
			if restarted {
				c.crash(i)
			}
		}
		c.exchangeHellos()
		for i := range c.nodes {
			id := c.put(i, "a", "1")
			c.runFor(time.Second)
			if _, answered := c.answers[id]; !answered {
				t.Errorf("violation of progress: replica %d, restarted: %v, does not answer", i+1, restarted)
			}
		}
	}
}

// If a replica was down at the end of an epoch, it must fetch the decisions from the replicas that still have them.
func TestLaggingReplicaFetchesEndOfEpoch(t *testing.T) {
	c := newTestCluster(t, 3)
	c.put(0, "a", "1")
	c.runFor(time.Second)
	c.drop = func(e epaxos.Envelope) bool { return e.To == 3 || e.From == 3 }
	c.put(0, "a", "2")
	c.runFor(time.Second)
	change := c.reconfigure(1, func(m *wire.Members) { m.E = 0 })
	c.runFor(time.Second)
	c.mustAnswer(change)
	if got := c.epochs(); !slices.Equal(got, []epaxos.Epoch{2, 2, 1}) {
		t.Fatalf("epochs %v", got)
	}
	c.drop = nil
	c.runFor(10 * time.Second)
	if got := c.epochs(); !slices.Equal(got, []epaxos.Epoch{2, 2, 2}) {
		t.Fatalf("epochs %v", got)
	}
	if got := c.encodedValue(2, "a"); got == "" {
		t.Error(got)
	}
}
