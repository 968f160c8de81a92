package server

import (
	"time"

	"github.com/epaxos/epaxos/internal/admission"
)

// What the server adds to the pressure that the node knows, and how it reports the result (rule U8).

// updateAllowance adapts the allowance of restricted users to the pressure of the voters.
func (s *Server) updateAllowance(now time.Duration) {
	if !s.allowance.Step(now, s.publishedMembers.members.F, s.pressures) {
		return
	}
	s.instruments.allowance.Set(float64(s.allowance.PerStep()) / admission.Step.Seconds())
	for cause, gauge := range s.instruments.pressureByCause {
		gauge.Set(oneIf(admission.Cause(cause+1) == s.allowance.Cause()))
	}
	for _, user := range s.allowance.Debtors() {
		if last, known := s.throttledAt[user]; !known || now-last >= throttleLogInterval {
			s.throttledAt[user] = now
			s.instruments.throttles.Inc()
			s.log.Warn("a user is throttled", "user", user, "pressure", s.allowance.Cause())
		}
	}
}

// pressures returns the pressure of the voters. It also charges the long reads since the last call.
func (s *Server) pressures() []admission.Report {
	for user, took := range s.queries.takeSpent() {
		s.allowance.Charge(user, took)
	}
	s.node.SetPressure(s.ownPressure())
	s.longestTurn = 0
	reports := s.node.Pressures()
	for i := range reports {
		if r := &reports[i]; r.Cause == admission.None && !r.IsSelf && s.outbox.isBacklogged(r.Voter) {
			r.Cause = admission.Link
		}
	}
	return reports
}

// ownPressure returns the causes that the node cannot see.
func (s *Server) ownPressure() admission.Cause {
	switch c := &s.config; {
	case c.LiveHeapBytes != nil && c.MemoryBytes > 0 && c.LiveHeapBytes() > heapLimit(c.MemoryBytes):
		return admission.Heap
	case s.longestTurn > longTurn && s.allowance.HasSecondUser():
		return admission.Turns
	default:
		return admission.None
	}
}

// charger lets the node charge users, and pause nobody.
type charger struct{ *admission.Allowance }

func (charger) Paused(string) bool   { return false }
func (charger) MayPause(string) bool { return false }
