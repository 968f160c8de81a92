package sim

import (
	"strings"
	"testing"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// TestLearnerRefusesAVoterThatIsBehind (M20): a learner has a write of r2, and then only reaches r3, which lacks it.
// Random faults hardly ever last long enough for this.
func TestLearnerRefusesAVoterThatIsBehind(t *testing.T) {
	const source, behind, learner = 1, 2, 3
	s := newMembershipScenario(t, 3)
	s.shouldDrop = func(from, _ int, m epaxos.Message) bool { return from != source && typeOf(m) == typeStateChunk }
	s.reconfigure(t, source, func(m *wire.Members) { s.addMachine(m, &m.Learners) })
	s.await(t, "the learner has begun", s.inEpoch(2, 0, source, behind, learner))

	leadsToBehind := func(from, to int) bool { return to == behind && from != learner }
	s.shouldDrop = func(from, to int, _ epaxos.Message) bool { return leadsToBehind(from, to) }
	before := s.checker.diskStates[learner].sum
	s.put(source, "k")
	s.await(t, "the learner has the write", func() bool { return s.checker.diskStates[learner].sum != before })

	s.shouldDrop = func(from, to int, _ epaxos.Message) bool {
		return leadsToBehind(from, to) || to == learner && from != behind
	}
	s.runUntil(s.now + 20*time.Second) // the learner waits longer for its source than await does
	s.await(t, "the learner has refused r3", func() bool {
		return strings.Contains(s.hosts[learner].node.Status().Transfer.LastError, "may lack writes")
	})
	s.finish(t)
}
