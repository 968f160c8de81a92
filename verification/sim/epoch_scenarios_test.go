package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// These scenarios change the membership of a cluster with whole nodes. Each of them would fail with a wrong variant of
// the rules M that we know of. Hosts are numbered from 0, and replicas from 1.

// newMembershipScenario starts a cluster with spare machines.
func newMembershipScenario(t *testing.T, replicas int, adapt ...func(*setup)) *scenario {
	t.Helper()
	s := &scenario{shouldDrop: func(int, int, epaxos.Message) bool { return false }}
	for seed := uint64(1); ; seed++ {
		o := Options{Seed: seed, Replicas: replicas, Epochs: EpochsMany, Trace: true}
		if drawn := o.drawSetup(); drawn.delayMax > 20*time.Millisecond || drawn.hostCount < replicas+3 ||
			drawn.members.F != (replicas-1)/2 {
			continue
		}
		o.drop = func(from, to int, m epaxos.Message) bool { return s.shouldDrop(from, to, m) }
		s.simulator = newSimulator(o)
		s.setup.retainBytes = 0
		break
	}
	s.requestsLeft, s.setup.suspectAfter = 0, time.Hour
	for _, f := range adapt {
		f(&s.setup)
	}
	for i := range s.members.Voters {
		s.start(i)
	}
	s.runUntil(time.Second)
	return s
}

// put proposes a write at a host.
func (s *scenario) put(host int, key string) *operation {
	c := s.newClient(randomStream(s.options.Seed, streamWorkload, host+8))
	c.conflictBurst = &activeFault{} // makes the client send only a single request
	c.send(host, wire.Op{Kind: wire.OpPut, Key: []byte(key), Value: c.uniqueValue()})
	s.turn(host)
	return c.history[0]
}

// get starts a linearizable read at a host.
func (s *scenario) get(host int, key string) *operation {
	s.setup.readShare, s.setup.staleReads = 1, false
	c := s.newClient(randomStream(s.options.Seed, streamWorkload, host+8))
	c.conflictBurst = &activeFault{}
	c.send(host, getOp([]byte(key)))
	s.turn(host)
	return c.history[0]
}

// reconfigure proposes new members at a host.
func (s *scenario) reconfigure(t *testing.T, host int, edit func(*wire.Members)) {
	t.Helper()
	base, _ := s.hosts[host].node.Members()
	next := base.Clone()
	next.Epoch++
	edit(&next)
	next.F = (len(next.Voters) - 1) / 2
	next.E = epaxos.LargestE(len(next.Voters), next.F)
	if !s.reconfigureAt(host, &next) {
		t.Fatalf("r%d rejects %+v", replicaOf(host), next)
	}
	s.turn(host)
}

func removeVoter(host int) func(*wire.Members) {
	return func(m *wire.Members) {
		m.Voters = slices.DeleteFunc(m.Voters, func(v wire.Member) bool { return v.Replica == replicaOf(host) })
	}
}

func (s *scenario) addVoter(int) func(*wire.Members) {
	return func(m *wire.Members) { s.addMachine(m, &m.Voters) }
}

// await runs the simulation until a condition is true.
func (s *scenario) await(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for end := s.now + 30*time.Second; !holds(); s.runUntil(s.now + 5*time.Millisecond) {
		if s.now > end || s.err != nil {
			t.Fatalf("not in time: %s (%v)\n%s", what, s.err, s.traceTail())
		}
	}
}

func (s *scenario) traceTail() string {
	text := ""
	for _, line := range s.traceLines[max(0, len(s.traceLines)-40):] {
		text += line + "\n"
	}
	return text
}

func (s *scenario) inEpoch(e epaxos.Epoch, hosts ...int) func() bool {
	return func() bool {
		return !slices.ContainsFunc(hosts, func(i int) bool { return s.checker.diskEpoch[i] != e })
	}
}

// mustBeExecuted fails the test unless an instance was executed before the end of epoch 1.
func (s *scenario) mustBeExecuted(t *testing.T, id epaxos.InstanceID) {
	t.Helper()
	if end := s.checker.epochs[0].end; end == nil || !end.markedExecuted[id] {
		t.Errorf("%v was not executed in epoch 1", id)
	}
}

// TestWriteOutsideReconfigureDependenciesSurvives (M2): all replicas execute x, and its client receives the result. The
// Reconfigure is then decided by a recovery, which can leave x out of the dependencies because it was executed
// everywhere. x must still be valid in the next epoch.
func TestWriteOutsideReconfigureDependenciesSurvives(t *testing.T) {
	s := newScenario(t, 2, 0)
	r, x := s.instanceA, s.instanceB
	spread := []messageFilter{
		{id: r, kind: typePreAccept, to: []int{1, 3, 4}}, preAcceptReplies(r), {id: x, kind: typePreAccept, to: []int{0, 2}},
		recoverReplies(r, 0, 4), {id: r, kind: typeRecover, to: []int{0, 4}},
	}
	s.shouldDrop = anyOf(spread...)
	s.reconfigure(t, 0, removeVoter(4))
	s.runUntil(s.now + 50*time.Millisecond)
	o := s.put(3, "k")
	s.await(t, "all know that all have executed x", func() bool {
		return o.hasResult && !slices.ContainsFunc([]int{1, 2, 3}, func(i int) bool {
			return s.hosts[i].core.Watermarks().Stable[3] == 0
		})
	})
	s.suspect(3, 0)
	s.await(t, "the epoch ends", func() bool { return s.checker.epochs[0].end != nil })
	if d := s.checker.decisions[r]; d.Command == nil || d.Deps[3] > 0 || s.checker.decisions[x].Deps[0] > 0 {
		t.Errorf("%v deps=%v, %v deps=%v: one depends on the other", r, d.Deps, x, s.checker.decisions[x].Deps)
	}
	s.mustBeExecuted(t, x)
	s.finish(t)
}

// TestEpochDoesNotBeginAtCommit (M4): there are two Reconfigures at the same time, and some replicas only know the
// second one. They can commit it, but they must not begin an epoch, since it is the second one to be executed.
func TestEpochDoesNotBeginAtCommit(t *testing.T) {
	s := newScenario(t, 2, 0)
	s.shouldDrop = anyOf(messageFilter{id: s.instanceA, kind: typePreAccept, to: []int{3, 4}},
		messageFilter{id: s.instanceA, kind: typeCommit}, messageFilter{kind: typeEnded},
		messageFilter{kind: typeGossip, from: []int{0}})
	s.reconfigure(t, 0, removeVoter(4))
	s.await(t, "the first is decided", func() bool { return s.checker.decisions[s.instanceA] != nil })
	s.reconfigure(t, 3, removeVoter(1))
	s.await(t, "the second is committed where the first is not", func() bool {
		return !slices.ContainsFunc([]int{1, 2, 3, 4}, func(i int) bool { return s.hosts[i].core.Decided()[3] == 0 })
	})
	if s.checker.decisions[s.instanceB].Deps[0] == 0 || !s.inEpoch(1, 1, 2, 3, 4)() {
		t.Errorf("the second deps=%v, epochs %v", s.checker.decisions[s.instanceB].Deps, s.checker.diskEpoch)
	}
	s.finish(t)
	if len(s.checker.epochs) != 2 || s.report.EpochsEnded != 1 {
		t.Errorf("%d epochs ended", s.report.EpochsEnded)
	}
	record := s.checker.newestEpoch().wireMembers
	if _, votes, _ := record.Find(5); votes || s.checker.epochs[0].endedBy != s.instanceA {
		t.Errorf("%v has ended epoch 1, and %+v follow", s.checker.epochs[0].endedBy, record)
	}
}

// TestCommandIsNotReproposedAtCommit (M6): the Reconfigure does not depend on x, but they are in the same component (x
// -> R -> b -> x), and x is executed first. So it must not be proposed again in the next epoch when the Reconfigure is
// committed.
func TestCommandIsNotReproposedAtCommit(t *testing.T) {
	s := newScenario(t, 2, 0)
	x, b, r := s.members.ID(0, 1), s.members.ID(1, 1), s.members.ID(3, 1)
	hidden := []messageFilter{{id: x, kind: typePreAccept}}
	first := []messageFilter{{id: b, kind: typePreAccept, to: []int{2, 4}}, {id: b, kind: typeCommit},
		{id: b, kind: typeAccept, to: []int{2, 4}}}
	last := []messageFilter{{id: r, kind: typePreAccept, to: []int{0, 1}},
		{id: r, kind: typeCommit, to: []int{0, 1, 2, 4}}}
	s.shouldDrop = anyOf(slices.Concat(hidden, first, last)...)
	one := s.put(0, "k")
	s.runUntil(s.now + 10*time.Millisecond)
	other := s.put(1, "k")
	s.await(t, "b is known where the Reconfigure begins", func() bool { return s.hosts[3].core.HighestSlots()[1] > 0 })
	s.runUntil(s.now + 10*time.Millisecond)
	s.reconfigure(t, 3, removeVoter(4))
	s.await(t, "the Reconfigure is known to two more", func() bool {
		return s.hosts[2].core.HighestSlots()[3] > 0 && s.hosts[4].core.HighestSlots()[3] > 0
	})
	s.runUntil(s.now + 20*time.Millisecond)
	s.shouldDrop = anyOf(slices.Concat(first, last, []messageFilter{{id: x, kind: typePreAccept, to: []int{1, 3}}})...)
	s.await(t, "x is decided", func() bool { return s.checker.decisions[x] != nil })
	s.shouldDrop = func(int, int, epaxos.Message) bool { return false }
	s.await(t, "the epoch ends", func() bool { return s.checker.epochs[0].end != nil })
	if d := s.checker.decisions; d[r].Deps[0] > 0 || d[x].Deps[3] == 0 || d[b].Deps[0] == 0 {
		t.Errorf("r deps=%v, x deps=%v, b deps=%v: no cycle", d[r].Deps, d[x].Deps, d[b].Deps)
	}
	s.mustBeExecuted(t, x)
	s.finish(t)
	if !one.hasResult || !other.hasResult {
		t.Error("not answered")
	}
}

// TestEndedEpochStaysEnded (M7): a replica is disconnected and proposes a Reconfigure in an epoch that the other
// replicas have already ended. When it is connected again, this must not change the end of the epoch.
func TestEndedEpochStaysEnded(t *testing.T) {
	s := newScenario(t, 2, 0)
	away := func(from, to int, _ epaxos.Message) bool { return from == 4 || to == 4 }
	s.shouldDrop = away
	s.reconfigure(t, 4, removeVoter(0))
	s.reconfigure(t, 0, removeVoter(1))
	s.await(t, "four are in epoch 2", s.inEpoch(2, 0, 1, 2, 3))
	for i := range 4 {
		s.crash(i, crashOptions{downtime: 50 * time.Millisecond})
	}
	s.runUntil(s.now + time.Second)
	s.shouldDrop = func(int, int, epaxos.Message) bool { return false }
	s.suspect(4, 0)
	s.await(t, "the fifth is in epoch 2", s.inEpoch(2, 4))
	if by := s.checker.epochs[0].endedBy; by != s.instanceA {
		t.Errorf("epoch 1 is ended by %v", by)
	}
	if s.report.StatesInstalled != 1 {
		t.Errorf("%d states were taken over", s.report.StatesInstalled)
	}
	s.finish(t)
}

// TestLearnerStateMatchesVoters (M11): a learner is added to a cluster that continues to write, and is then promoted
// to a voter.
func TestLearnerStateMatchesVoters(t *testing.T) {
	s := newMembershipScenario(t, 3)
	s.put(0, "before")
	s.reconfigure(t, 0, func(m *wire.Members) { s.addMachine(m, &m.Learners) })
	s.await(t, "the learner has begun", s.inEpoch(2, 0, 1, 2, 3))
	for i := range 20 {
		s.put(i%3, "during")
		s.runUntil(s.now + 30*time.Millisecond)
	}
	s.await(t, "it holds what others hold", func() bool { return s.checker.caughtUp(3) })
	s.reconfigure(t, 1, func(m *wire.Members) { promote(m, s.hosts[1].rand) })
	s.await(t, "it votes", s.inEpoch(3, 0, 1, 2, 3))
	if !s.hosts[3].isVoter() {
		t.Error("the learner does not vote")
	}
	o := s.put(3, "after")
	s.await(t, "it is answered", func() bool { return o.hasResult })
	s.finish(t)
}

// TestClusterGrowsAndShrinks: a cluster of one grows to three members and shrinks to the one that joined last.
func TestClusterGrowsAndShrinks(t *testing.T) {
	s := newMembershipScenario(t, 1)
	step := func(at int, epoch epaxos.Epoch, edit func(*wire.Members), members ...int) {
		o := s.put(at, "k")
		s.reconfigure(t, at, edit)
		s.await(t, "all have begun", s.inEpoch(epoch, members...))
		s.await(t, "the request is answered", func() bool { return o.hasResult })
	}
	step(0, 2, s.addVoter(1), 0, 1)
	step(1, 3, s.addVoter(2), 0, 1, 2)
	step(2, 4, removeVoter(0), 1, 2)
	step(2, 5, removeVoter(1), 2)
	o := s.put(2, "k")
	s.await(t, "the last one answers", func() bool { return o.hasResult })
	s.finish(t)
	if n := s.checker.newestEpoch().members.N(); n != 1 || s.report.EpochsEnded != 4 {
		t.Errorf("%d members after %d epochs", n, s.report.EpochsEnded)
	}
}

// TestRemovedReplicaReportsEpochEnd (M7, M9): a voter does not know that its epoch has ended, and the only other
// replica that it knows has been removed. After a restart, this replica is not known to the members of the new epoch
// either. The voter must still be able to learn that the epoch has ended.
func TestRemovedReplicaReportsEpochEnd(t *testing.T) {
	s := newMembershipScenario(t, 3)
	s.reconfigure(t, 0, removeVoter(2))
	s.await(t, "two are in epoch 2", s.inEpoch(2, 0, 1))
	s.reconfigure(t, 1, func(m *wire.Members) { removeVoter(1)(m); s.addMachine(m, &m.Voters) })
	s.shouldDrop = func(from, to int, m epaxos.Message) bool {
		return from == 1 && to == 0 && typeOf(m) == typeCommit || typeOf(m) == typeEnded
	}
	s.await(t, "the new one has begun", s.inEpoch(3, 1, 3))
	if s.checker.diskEpoch[0] != 2 {
		t.Fatalf("epochs %v", s.checker.diskEpoch)
	}
	for _, i := range []int{0, 1, 3} {
		s.crash(i, crashOptions{downtime: 50 * time.Millisecond})
	}
	s.runUntil(s.now + time.Second)
	s.shouldDrop = func(int, int, epaxos.Message) bool { return false }
	s.await(t, "all are in epoch 3", s.inEpoch(3, 0, 3))
	s.finish(t)
}

// TestReadWaitsForNextEpoch (Q3): a replica knows about a Reconfigure but has not executed it, while a write has
// already been executed in the next epoch. If we send a read to this replica, it must wait for the next epoch.
func TestReadWaitsForNextEpoch(t *testing.T) {
	s := newMembershipScenario(t, 3)
	end := s.members.ID(0, s.hosts[0].core.HighestSlots()[0]+1)
	s.shouldDrop = anyOf(messageFilter{id: end, kind: typeCommit}, messageFilter{id: end, kind: typeRecover},
		messageFilter{kind: typeEnded})
	s.reconfigure(t, 0, func(m *wire.Members) {
		removeVoter(2)(m)
		s.addMachine(m, &m.Voters)
		s.addMachine(m, &m.Voters)
	})
	s.await(t, "it is decided", func() bool { return s.checker.decisions[end] != nil })
	for _, other := range []int{1, 2} {
		s.networkFaults = append(s.networkFaults, &activeFault{Kind: CutBothWays, HostA: 0, HostB: other})
	}
	s.await(t, "three of four have begun", s.inEpoch(2, 0, 3, 4))
	s.await(t, "one of them is admitted", func() bool { return s.hosts[3].node.ProbationOver() })
	w := s.put(3, "k")
	s.await(t, "the write is answered", func() bool { return w.hasResult })
	if s.checker.diskEpoch[1] != 1 {
		t.Fatalf("epochs %v", s.checker.diskEpoch)
	}
	r := s.get(1, "k")
	s.runUntil(s.now + 100*time.Millisecond)
	if r.hasResult {
		t.Error("the read is answered before the end of the epoch")
	}
	s.shouldDrop, s.networkFaults = func(int, int, epaxos.Message) bool { return false }, nil
	s.await(t, "the read is answered", func() bool { return r.hasResult })
	s.finish(t)
}

// TestLearnerReplacesOutdatedSource (M11): a learner follows a replica that does not know that it has been removed.
// When it receives a message from a newer epoch, it must switch to another replica.
func TestLearnerReplacesOutdatedSource(t *testing.T) {
	s := newMembershipScenario(t, 3)
	s.shouldDrop = func(from, _ int, m epaxos.Message) bool { return from != 0 && typeOf(m) == typeStateChunk }
	s.reconfigure(t, 1, func(m *wire.Members) { s.addMachine(m, &m.Learners) })
	s.await(t, "the learner has begun", s.inEpoch(2, 0, 1, 2, 3))
	for _, other := range []int{1, 2} {
		s.networkFaults = append(s.networkFaults, &activeFault{Kind: CutBothWays, HostA: 0, HostB: other})
	}
	s.reconfigure(t, 1, removeVoter(0))
	s.await(t, "two have gone on", s.inEpoch(3, 1, 2))
	s.reconfigure(t, 2, func(*wire.Members) {})
	s.await(t, "and once more", s.inEpoch(4, 1, 2))
	s.await(t, "the learner follows r1", func() bool { return s.hosts[3].node.Status().Transfer.CompletedRounds > 2 })
	s.shouldDrop = func(int, int, epaxos.Message) bool { return false }
	s.await(t, "the learner has left it", s.inEpoch(4, 3))
	s.finish(t)
}

// TestBurstCrossesNarrowLinksOnce (L14, L15): the links need half a minute for a burst at all replicas.
func TestBurstCrossesNarrowLinksOnce(t *testing.T) {
	const puts, valueBytes = 150, 4 << 10
	s := newMembershipScenario(t, 3, func(s *setup) {
		s.paddingBytes, s.limits, s.timing, s.budgets = valueBytes, epaxos.DefaultLimits(), epaxos.DefaultTiming(), state.DefaultBudgets()
	})
	s.networkFaults = append(s.networkFaults, &activeFault{Kind: NarrowLinks})
	var all []*operation
	for k := range 3 * puts {
		c := s.newClient(randomStream(s.options.Seed, streamWorkload, k+8))
		c.conflictBurst = &activeFault{}
		c.send(k%3, wire.Op{Kind: wire.OpPut, Key: fmt.Append(nil, k), Value: append(c.uniqueValue(), make([]byte, valueBytes)...)})
		s.turn(k % 3)
		all = append(all, c.history[0])
	}
	s.runUntil(s.now + 40*time.Second)
	require.Nil(t, s.err)
	require.False(t, slices.ContainsFunc(all, func(o *operation) bool { return !o.hasResult }), "violation of progress: a put has no result")
	require.InEpsilon(t, puts*valueBytes, s.network.links[0][1].sentBytes, 0.3, "violation of boundedness: commands were repeated")
}
