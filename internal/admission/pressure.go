package admission

import (
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// Cause is why a voter is under pressure. Replicas exchange these numbers.
type Cause uint8

const (
	NoPressure        Cause = iota
	ExecutionBacklog        // it is behind with executing
	StateTransfer           // it sends its state to a member, which only catches up if that is faster than the writes
	CompactionBacklog       // its compactions are behind
	LowDiskSpace            // its disk, or that of a voter that it needs, is nearly full
	LowMemory               // it is short of memory
	LongTurns               // its turns are long, and a second user waits for them
	LinkBacklog             // our queue to it fills up
	CauseCount
)

func (c Cause) String() string {
	names := [...]string{"none", "backlog", "transfer", "store", "disk", "heap", "turns", "link", "other"}
	return names[min(c, CauseCount)]
}

// PressureReport is the pressure of a voter that is not suspected.
type PressureReport struct {
	Voter  epaxos.ReplicaID
	Cause  Cause
	IsSelf bool
}

// slowVoterDetector finds the voters whose pressure users cannot relieve, because they have a slow disk or link. Up to
// f of them are left to fall behind (rule M16). Otherwise, one of them would slow down the cluster for good.
type slowVoterDetector struct {
	pressureSince map[epaxos.ReplicaID]time.Duration // since when each has had pressure at the lowest allowance
}

// relevantCause returns the cause of the first report that counts, or NoPressure.
func (s *slowVoterDetector) relevantCause(now time.Duration, reports []PressureReport, f int, atMinimum bool) Cause {
	cause, since := NoPressure, map[epaxos.ReplicaID]time.Duration(nil)
	for _, r := range reports {
		began, known := s.pressureSince[r.Voter]
		isSick := known && now-began >= slowVoterAfter
		if r.Cause == NoPressure {
			continue
		} else if !r.IsSelf && r.Cause != StateTransfer && (atMinimum || isSick) {
			if since == nil {
				since = map[epaxos.ReplicaID]time.Duration{}
			}
			since[r.Voter] = began
			if !known {
				since[r.Voter] = now
			}
			if isSick && f > 0 {
				f--
				continue
			}
		}
		if cause == NoPressure {
			cause = r.Cause
		}
	}
	s.pressureSince = since
	return cause
}
