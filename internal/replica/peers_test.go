package replica_test

import (
	"errors"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

// A single peer must not be able to stop a replica or keep it from working by making wrong reports about logs and
// epochs (rules S8 and M8).
func TestFalsePeerReportsAreHarmless(t *testing.T) {
	c := newTestCluster(t, 3)
	c.putKeys(3, "before")
	honest := c.nodes[2].Hello(1)
	far := honest
	far.ReceiverLogPosition.Group = 1 << 60
	ahead, members := honest, honest.Members.Clone()
	members.Epoch = math.MaxUint32
	ahead.Members = &members
	for name, hello := range map[string]wire.Hello{"a long log": far, "a late epoch": ahead} {
		if err := c.nodes[0].HandleHello(c.now, hello); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		c.nodes[0].Deliver(c.now, 3, wire.FrameHeader{}, []epaxos.Message{
			epaxos.Ended{Epoch: math.MaxUint32}, epaxos.StateRequest{Epoch: math.MaxUint32},
			epaxos.StateRequest{Epoch: 1, AtGroup: 1, WrongCopy: true},
		})
		c.runFor(20 * time.Second)
		id := c.put(0, "a", name)
		c.runFor(time.Second)
		c.mustAnswer(id)
	}
	old, proven := c.stores[0].Clone(), honest
	c.putKeys(3, "more")
	proven.ReceiverLogPosition = c.nodes[0].LogPosition()
	c.stores[0], c.configs[0].Store = old, old
	c.start(0)
	if err := c.nodes[0].HandleHello(c.now, proven); !errors.Is(err, replica.ErrDataLost) {
		t.Errorf("an old copy of its disk is greeted with %v", err)
	}
}

// A removed replica must not receive later writes, and its messages must be ignored.
func TestRemovedReplicasReceiveNothing(t *testing.T) {
	c := newTestCluster(t, 4)
	c.putKeys(3, "before")
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { m.Voters, m.F, m.E = m.Voters[:3], 1, 1 }))
	hello := c.nodes[3].Hello(1)
	members := hello.Members.Clone()
	members.Epoch = 1000
	hello.Members = &members
	_ = c.nodes[0].HandleHello(c.now, hello)
	c.nodes[0].Deliver(c.now, 4, wire.FrameHeader{}, []epaxos.Message{
		epaxos.StateRequest{}, epaxos.Ended{Epoch: 1000},
		epaxos.ReadQuery{Epoch: 2, Number: 1, Footprint: epaxos.Footprint{{Mode: epaxos.Read, Key: "a"}}},
	})
	messages, err := c.nodes[0].Save(c.now)
	require.NoError(t, err)
	for _, e := range messages {
		if _, ended := e.Message.(epaxos.Ended); e.To == 4 && !ended {
			t.Errorf("violation of integrity: the removed replica receives %T", e.Message)
		}
	}
	if role := c.role(0); role != replica.Voter || c.nodes[0].Status().Transfer.Source != 0 {
		t.Errorf("replica 1 is %v and follows replica %d", role, c.nodes[0].Status().Transfer.Source)
	}
	c.runFor(2 * time.Minute)
	for _, m := range c.nodes[0].Peers() {
		if m.Replica == 4 {
			t.Error("after two minutes it is still listened to")
		}
	}
}

// newClusterWithFalseLearner returns three voters and the learner 4, whose messages the test must send itself.
func newClusterWithFalseLearner(t *testing.T) *testCluster {
	c := newTestCluster(t, 3)
	learner := c.addReplica()
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { addLearner(m, learner) }))
	c.exchangeHellos()
	c.runFor(2 * time.Second)
	c.nodes[3] = nil
	return c
}

// Rule M14: a report of a later epoch must not make a replica the source of a state after its removal.
func TestRemovedReplicaIsNoSource(t *testing.T) {
	for name, reportAge := range map[string]time.Duration{"not chosen yet": 0, "already chosen": 1500 * time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			c := newClusterWithFalseLearner(t)
			send := func(m epaxos.Message) { c.nodes[0].Deliver(c.now, 4, wire.FrameHeader{}, []epaxos.Message{m}) }
			send(epaxos.Ended{Epoch: 1000})
			c.runFor(reportAge)
			send(epaxos.StateChunk{Epoch: 1000, AtGroup: 5, EpochStart: true, Writes: []epaxos.StateWrite{{Key: []byte{0, 1}}}})
			require.Equal(t, reportAge > 0, c.nodes[0].Status().Transfer.Source == 4)
			c.reconfigure(0, func(m *wire.Members) { m.Learners = nil })
			c.runFor(100 * time.Millisecond)
			c.drop = func(e epaxos.Envelope) bool {
				_, requestsState := e.Message.(epaxos.StateRequest)
				require.False(t, e.To == 4 && requestsState, "violation of integrity: a removed replica is asked for a state")
				return false
			}
			for range 20 {
				c.runFor(500 * time.Millisecond)
				require.Zero(t, c.nodes[0].Status().Transfer.Source, "violation of integrity: a removed source")
				send(epaxos.StateChunk{})
			}
		})
	}
}

// Rule M14: a source can hold back its last chunk until just after its removal.
func TestStateOfARemovedSourceIsNotInstalled(t *testing.T) {
	c := newClusterWithFalseLearner(t)
	c.reconfigure(0, func(m *wire.Members) { m.Voters, m.Learners = m.All(), nil }) // only voters stay peers
	c.runFor(time.Second)
	n, key := c.nodes[0], []byte{0, 1}
	n.Deliver(c.now, 4, wire.FrameHeader{}, []epaxos.Message{epaxos.Ended{Epoch: 1000}})
	c.runFor(1500 * time.Millisecond)
	n.Deliver(c.now, 4, wire.FrameHeader{}, []epaxos.Message{
		epaxos.StateChunk{Epoch: 1000, AtGroup: 5, EpochStart: true, Writes: []epaxos.StateWrite{{Key: key}}},
	})
	c.reconfigure(0, func(m *wire.Members) { m.Voters = m.Voters[:3] })
	c.runFor(0)
	for deadline := c.now + 10*time.Second; c.epochs()[0] == 3; c.runFor(50 * time.Millisecond) {
		require.Less(t, c.now, deadline, "the source is not removed")
	}
	require.EqualValues(t, 4, n.Status().Transfer.Source, "a tick has already aborted the transfer")
	n.Deliver(c.now, 4, wire.FrameHeader{}, []epaxos.Message{
		epaxos.StateChunk{Epoch: 1000, AtGroup: 5, EpochStart: true, AfterKey: key, Last: true},
	})
	c.runFor(0)
	require.Contains(t, n.Status().Transfer.LastError, "no longer a peer", "violation of integrity: its state is examined")
}

// A voter must be able to return even if all members that it has seen were replaced while it was down (rule M13).
func TestVoterRejoinsAfterAllPeersWereReplaced(t *testing.T) {
	c := newTestCluster(t, 3)
	c.putKeys(9, "before")
	c.nodes[2] = nil
	for _, leaves := range []epaxos.ReplicaID{2, 1} {
		member := c.addReplica()
		c.reconfigure(0, func(m *wire.Members) {
			m.Voters = slices.DeleteFunc(m.Voters, func(v wire.Member) bool { return v.Replica == leaves })
			addVoter(m, member)
		})
		for range 5 {
			c.runFor(4 * time.Second)
			c.exchangeHellos()
		}
	}
	c.nodes[0], c.nodes[1] = nil, nil
	c.start(2)
	for range 5 {
		c.exchangeHellos()
		c.runFor(4 * time.Second)
	}
	if got := c.epochs(); got[2] != 3 || !c.nodes[2].ProbationOver() {
		t.Fatalf("violation of progress: epochs %v; admitted: %v; %+v",
			got, c.nodes[2].ProbationOver(), c.nodes[2].Status().Transfer)
	}
	c.nodes[3] = nil // node 4 has to replace it
	id := c.put(2, "a", "again")
	c.runFor(20 * time.Second)
	c.mustAnswer(id)
}

// Rule M13: the only known peer has become a learner, so only a newcomer has the state at the beginning of the epoch.
func TestVoterRejoinsAfterItsPeerWasDemoted(t *testing.T) {
	c := newTestCluster(t, 3)
	run := func() {
		for range 20 {
			c.exchangeHellos()
			c.runFor(4 * time.Second)
		}
	}
	c.putKeys(9, "before")
	c.nodes[2] = nil
	member := c.addReplica()
	c.reconfigure(0, func(m *wire.Members) {
		m.Learners = append(m.Learners, m.Voters[1])
		m.Voters = slices.Delete(m.Voters, 1, 2)
		addVoter(m, member)
	})
	run()
	c.nodes[0], c.nodes[3] = nil, nil
	c.start(1) // it forgets the decisions of the first epoch
	c.start(2)
	run()
	c.start(3)
	run()
	if got := c.epochs(); got[2] != 2 {
		t.Fatalf("violation of progress: epochs %v; %+v", got, c.nodes[2].Status().Transfer)
	}
}

// A joining replica may get its first state from a member that is behind. The members that this state does not contain
// yet are not removed, so their log positions must be kept (rule S8).
func TestJoinerKeepsTheMembersOfALaterEpoch(t *testing.T) {
	c := newTestCluster(t, 3)
	c.putKeys(3, "before")
	joiner := c.addReplica()
	c.nodes[3] = nil
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { addLearner(m, joiner) }))
	c.runFor(time.Second)
	c.drop = func(e epaxos.Envelope) bool { return e.From == 3 || e.To == 3 }
	later := c.addReplica()
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { addLearner(m, later) }))
	c.exchangeHellos()
	c.runFor(5 * time.Second)

	c.configs[3].Members, _ = c.nodes[0].Members()
	c.start(3)
	c.drop = func(e epaxos.Envelope) bool { return e.From+e.To != 3+4 || e.From < 3 || e.To < 3 }
	c.exchangeHellos()
	position := c.nodes[3].Hello(later.Replica).ReceiverLogPosition
	require.NotZero(t, position.Group)
	c.runFor(2 * time.Minute)
	require.EqualValues(t, 2, c.epochs()[3])
	require.Equal(t, position, c.nodes[3].Hello(later.Replica).ReceiverLogPosition,
		"violation of durability: the position of the later member is forgotten")
	position.Group++
	c.nodes[3].Deliver(c.now, later.Replica, wire.FrameHeader(position), nil)
	require.Equal(t, position, c.nodes[3].Hello(later.Replica).ReceiverLogPosition,
		"violation of durability: a newer position of the later member is ignored")
}

// Rule M13: a newcomer that was accepted without a quorum must not outlast its return.
func TestNewcomersAreDroppedWhenTheQuorumReturns(t *testing.T) {
	c := newTestCluster(t, 3).withoutHomes()
	c.putKeys(3, "before")
	c.nodes = append(c.nodes, make([]*replica.Node, 96)...) // the newcomers never answer
	introduce := func(id epaxos.ReplicaID) error {
		hello := c.nodes[1].Hello(1)
		members := hello.Members.Clone()
		members.Epoch++
		addLearner(&members, wire.Member{Replica: id, Incarnation: 1})
		hello.Members, hello.Replica = &members, id
		return c.nodes[0].HandleHello(c.now, hello)
	}
	setQuorum := func(reachable bool) {
		c.drop = func(epaxos.Envelope) bool { return !reachable }
		c.nodes[0].Suspect(c.now, 2, !reachable)
		c.nodes[0].Suspect(c.now, 3, !reachable)
		for range 20 {
			c.nodes[0].Deliver(c.now, 98, wire.FrameHeader{}, []epaxos.Message{epaxos.StateChunk{}}) // "still reading"
			c.runFor(time.Second)
		}
	}
	setQuorum(false)
	require.NoError(t, introduce(98))
	require.NoError(t, introduce(99))
	c.runFor(1500 * time.Millisecond)
	require.EqualValues(t, 98, c.nodes[0].Status().Transfer.Source)
	setQuorum(true)
	require.Len(t, c.nodes[0].Peers(), 3, "violation of integrity: the newcomers are still peers")
	require.Error(t, introduce(99))
	require.Zero(t, c.nodes[0].Status().Transfer.Source)
}

// The one member that a joining replica has reached may fail before it has sent a state.
func TestJoinerKeepsItsNewcomers(t *testing.T) {
	c := newTestCluster(t, 3)
	c.drop = func(e epaxos.Envelope) bool { return e.From == 4 || e.To == 4 }
	joiner := c.addReplica()
	c.awaitReconfigure(c.reconfigure(0, func(m *wire.Members) { addLearner(m, joiner) }))
	c.configs[3].Members, _ = c.nodes[0].Members()
	c.start(3)
	c.runFor(6 * time.Second)
	newcomer := c.addReplica()
	hello := c.nodes[0].Hello(4)
	members := hello.Members.Clone()
	members.Epoch++
	addLearner(&members, newcomer)
	hello.Members, hello.Replica = &members, newcomer.Replica
	require.NoError(t, c.nodes[3].HandleHello(c.now, hello))
	require.NoError(t, c.nodes[3].HandleHello(c.now, c.nodes[0].Hello(4)))
	c.runFor(20 * time.Second)
	require.Len(t, c.nodes[3].Peers(), 5, "violation of progress: the newcomer is dropped")
}

// TestHelloClearsEarlierRejection checks that a peer no longer counts as evidence that this replica was removed if it
// has refused the replica before, but accepts it again.
func TestHelloClearsEarlierRejection(t *testing.T) {
	c := newTestCluster(t, 3)
	c.put(0, "a", "1")
	c.runFor(time.Second)
	n := c.nodes[0]
	n.Suspect(c.now, 3, true)
	n.NoteRemovalReportedBy(c.now, 2)
	if !n.MayRetire() {
		t.Fatal("the refusal has no effect, so the test proves nothing")
	}
	require.NoError(t, n.HandleHello(c.now, c.nodes[1].Hello(1)))
	if n.MayRetire() {
		t.Error("the replica would stop, although replica 2 accepts it")
	}
}

// A removed learner gets no state, so only the rejection of its hellos tells it to stop.
func TestRemovedLearnerIsRejectedAtOnce(t *testing.T) {
	c := newClusterWithFalseLearner(t)
	require.Len(t, c.nodes[0].Peers(), 4)
	c.reconfigure(0, func(m *wire.Members) { m.Learners = nil })
	c.runFor(time.Second)
	for _, n := range c.nodes[:3] {
		require.Len(t, n.Peers(), 3)
	}
}
