package epaxos_test

import (
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// waitChecker watches the recoveries of a replica until it is restarted. A recovery must not continue to wait if one of
// the lines 70 to 79 applies, and must not send requests to a silent quorum forever. Without this check, we would not
// notice if such a line were missing, because another replica would take over in the end.
//
// waitChecker sees all messages and decisions of the replica. A replica always announces a wait in the turn in which it
// begins. Thus, only a Waiting in a later turn shows that the recovery is really waiting.
type waitChecker struct {
	members        epaxos.Membership
	resendInterval time.Duration
	turnNumber     int
	waitCount      uint64 // number of attempts that have begun to wait, according to Stats

	firstValidateAt  map[attemptKey]time.Duration // when the replica first sent Validate
	firstWaitingTurn map[attemptKey]int           // turn of the first Waiting
	endingReply      map[attemptKey]string        // the reply that ends the wait
	conflicts        map[attemptKey][]epaxos.InstanceID
	validatedBy      map[attemptKey]voterSet
	waitingCounts    map[epaxos.InstanceID]int // the largest count in a Waiting, including its own
	decided          map[epaxos.InstanceID]epaxos.Decision
}

func newWaitChecker(m epaxos.Membership, resend time.Duration) *waitChecker {
	return &waitChecker{
		members: m, resendInterval: resend, firstValidateAt: map[attemptKey]time.Duration{}, firstWaitingTurn: map[attemptKey]int{},
		endingReply: map[attemptKey]string{}, conflicts: map[attemptKey][]epaxos.InstanceID{}, validatedBy: map[attemptKey]voterSet{},
		waitingCounts: map[epaxos.InstanceID]int{}, decided: map[epaxos.InstanceID]epaxos.Decision{},
	}
}

func (p *waitChecker) usesBaselineRules() bool { return p.members.N() >= 2*p.members.E+p.members.F+1 }

// recordMessage records a message before the replica receives it.
func (p *waitChecker) recordMessage(e epaxos.Envelope) {
	switch m := e.Message.(type) {
	case epaxos.RecoverReply:
		switch a := (attemptKey{id: m.ID, ballot: m.Ballot}); {
		case m.Phase >= epaxos.Accepted:
			p.endingReply[a] = "a report of an accepted value"
		case e.From == m.ID.Replica && !p.usesBaselineRules():
			p.endingReply[a] = "the report of the leader"
		}
	case epaxos.ValidateReply:
		a := attemptKey{id: m.ID, ballot: m.Ballot}
		if p.validatedBy[a]&(1<<e.From) != 0 {
			return // only the first reply counts
		}
		p.validatedBy[a] |= 1 << e.From
		for _, c := range m.Conflicts {
			p.conflicts[a] = append(p.conflicts[a], c.ID)
		}
	case epaxos.Waiting:
		p.waitingCounts[m.ID] = max(p.waitingCounts[m.ID], m.InitialVotes)
	}
}

// checkTurn checks the messages of a turn. If an invariant is violated, a description is returned.
func (p *waitChecker) checkTurn(now time.Duration, s *host, messages []epaxos.Envelope) string {
	p.turnNumber++
	begun := uint64(0)
	for _, e := range messages {
		id := epaxos.InstanceOf(e.Message)
		a := attemptKey{id: id, ballot: s.disk.mergedRecords[id].Promised}
		switch m := e.Message.(type) {
		case epaxos.Validate:
			first, before := p.firstValidateAt[a]
			if !before {
				p.firstValidateAt[a] = now
			} else if now-first > 8*p.resendInterval {
				return violation("progress", "r%d has waited for a crashed replica in the recovery of %v for %v", e.From, id,
					now-first)
			}
		case epaxos.Waiting:
			first, before := p.firstWaitingTurn[a]
			switch {
			case !before:
				p.firstWaitingTurn[a] = p.turnNumber
				p.waitingCounts[id] = max(p.waitingCounts[id], m.InitialVotes)
				begun++
			case first < p.turnNumber:
				if reason := p.reasonToEnd(a, s.replica.HighestSlots(), s.replica.Watermarks().Stable); reason != "" {
					return violation("progress", "r%d waits on with %v at %v: %s", e.From, id, a.ballot, reason)
				}
			}
		}
	}
	waits := s.replica.Stats().RecoveryWaits
	if waits-p.waitCount > begun {
		return violation("progress", "%d recoveries wait, but only %d have sent Waiting", waits-p.waitCount, begun)
	}
	p.waitCount = waits
	return ""
}

// reasonToEnd returns the reason why the wait must end, or an empty string.
func (p *waitChecker) reasonToEnd(a attemptKey, highest, stable epaxos.Dependencies) string {
	if reason := p.endingReply[a]; reason != "" {
		return reason + " has come" // lines 76 to 79
	}
	column, _ := p.members.Column(a.id.Replica)
	for _, x := range p.conflicts[a] {
		d, decided := p.decided[x]
		if other, _ := p.members.Column(x.Replica); stable.Covers(other, x.Slot) {
			continue // a stable instance is not a conflict (rule K4)
		}
		enough := p.waitingCounts[x] > p.members.N()-p.members.F-p.members.E || p.usesBaselineRules() && p.waitingCounts[x] > 0
		switch {
		case decided && d.Command != nil && !d.Deps.Covers(column, a.id.Slot):
			return x.String() + " is decided without it" // line 70
		case !decided && enough:
			return x.String() + " waits too, with enough votes" // line 74
		}
	}
	for column, highest := range highest {
		for slot := epaxos.Slot(1); slot <= highest; slot++ {
			x := p.members.ID(column, slot)
			if _, decided := p.decided[x]; !decided && x != a.id {
				return ""
			}
		}
	}
	return "all else is decided" // lines 70 and 72
}
