package epaxos

import (
	"slices"
	"time"
)

// LongScans names the users whose short commands take long to execute, because they scan many deleted keys.
type LongScans struct {
	Running  []string // this replica is busy with their scans, so their further commands wait (rule X16)
	Possible []string // their next scan may be long, so it must not precede a global command (rule L17)
}

// SetLongScans replaces the users with long scans. The caller must not change the slices afterwards.
func (r *Replica) SetLongScans(now time.Duration, s LongScans) {
	r.advanceClock(now)
	mayRelease := r.admission.quiescing || r.admission.longScans.areRunning()
	if r.admission.longScans = s; mayRelease {
		r.admitFromQueue()
	}
}

func (s *LongScans) areRunning() bool  { return len(s.Running) > 0 }
func (s *LongScans) arePossible() bool { return len(s.Possible) > 0 || s.areRunning() }

// waitsForLongScans reports whether a command must wait until the scans of its user are executed (rule X16). A few
// keep-alives pass, because the other voters may be able to execute them.
func (a *admission) waitsForLongScans(c *Command) bool {
	r := &c.Requests[0]
	if !slices.Contains(a.longScans.Running, r.Originator()) {
		return false
	}
	return r.OnBehalfOf != "" || c.kind() != shortSessionOp || a.byUser[r.User].commands > a.limits.InFlight/16
}

// waitsForQuiescence reports whether an ordinary command must wait for the end of quiescence (rule L17). None does
// while long scans are running, or it would wait for those of another user.
func (a *admission) waitsForQuiescence(c *Command) bool {
	if !a.quiescing || a.longScans.areRunning() {
		return false
	}
	user := c.Requests[0].Account()
	return a.byUser[user].bytes+c.Size() > a.reserveBytes() ||
		slices.Contains(a.longScans.Possible, user) && c.Footprint.mayScan()
}

// mayScan reports whether all replicas may have to scan keys for a command.
func (f Footprint) mayScan() bool {
	isScan := func(a Access) bool { return a.Range && a.Space == SpaceState || a.Mode == Everything }
	return !f.ReadsOnly() && slices.ContainsFunc(f, isScan)
}
