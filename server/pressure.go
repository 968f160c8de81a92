package server

import (
	"time"

	"github.com/epaxos/epaxos/internal/admission"
)

// When a voter cannot keep up, all replicas lower the allowance: how much work each restricted user may cause. The node
// knows most causes of such pressure. This file adds those that only the server sees, which are a full heap, long turns
// and a full queue to a peer. It also reports who is slowed down (rule U8 of docs/internals/protocol).

// updateAllowance adapts the allowance of restricted users to the pressure of the voters.
func (l *loop) updateAllowance(now time.Duration) {
	if !l.allowance.AdaptAndGrantIfDue(now, l.publishedMembers.members.F, l.collectVoterPressures) {
		return
	}
	l.instruments.allowance.Set(float64(l.allowance.UnitsPerStep()) / admission.StepInterval.Seconds())
	for cause, gauge := range l.instruments.pressureByCause {
		gauge.Set(oneIf(admission.Cause(cause+1) == l.allowance.Cause()))
	}
	for _, user := range l.allowance.Debtors() {
		if last, known := l.throttleLoggedAt[user]; !known || now-last >= throttleLogInterval {
			l.throttleLoggedAt[user] = now
			l.instruments.throttleCount.Inc()
			l.log.Warn("a user is throttled", "user", user, "pressure", l.allowance.Cause())
		}
	}
}

// collectVoterPressures returns the pressure of the voters. It also charges the long reads since the last call.
func (l *loop) collectVoterPressures() []admission.PressureReport {
	for user, took := range l.longReads.takeTimeSpent() {
		l.allowance.Charge(user, took)
	}
	l.node.SetPressure(l.heapOrTurnPressure())
	l.longestTurn = 0
	reports := l.node.Pressures()
	for i := range reports {
		if r := &reports[i]; r.Cause == admission.NoPressure && !r.IsSelf && l.outbox.isBacklogged(r.Voter) {
			r.Cause = admission.LinkBacklog
		}
	}
	return reports
}

// heapOrTurnPressure returns the causes that the node cannot see.
func (l *loop) heapOrTurnPressure() admission.Cause {
	switch c := l.config; {
	case c.LiveHeapBytes != nil && c.MemoryBytes > 0 && c.LiveHeapBytes() > heapPressureThreshold(c.MemoryBytes):
		return admission.LowMemory
	case l.longestTurn > longTurnMin && l.allowance.HasSeveralUsers():
		return admission.LongTurns
	default:
		return admission.NoPressure
	}
}
