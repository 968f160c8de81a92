package epaxos

import (
	"slices"
	"time"
)

// LongScanUsers names the users whose short commands execute slowly, because they scan many deleted keys.
type LongScanUsers struct {
	Running  []string // this replica is busy with their scans, so their further commands wait (rule X16)
	Possible []string // their next scan may be long, so it must not precede a global command (rule L17)
	Chained  []string // several of their scans together may be long, so only one may be in flight before it
}

// SetLongScans replaces the users with long scans at this replica. Its peers learn the running ones from gossip. The
// caller must repeat it before each Tick, and must not change the slices afterwards.
func (r *Replica) SetLongScans(now time.Duration, s LongScanUsers) {
	r.advanceClock(now)
	a := &r.admission
	wereRunning, wereReported := a.longScans.areRunning(), len(a.scansAtPeers) > 0
	a.scansAtPeers = r.reportedScans()
	// When scans end, the keep-alives must also go first, or the expiry of their lease could overtake them.
	if wereRunning && (r.now >= a.nextPassAt || !slices.Equal(s.Running, a.longScans.Running)) {
		a.nextPassAt = r.now + r.timing.Resend/2
		r.admitPastLongScans()
	}
	if a.longScans = s; a.quiescing {
		r.noteLongScanners(s.Running)
		for i := range r.peers {
			if p := &r.peers[i]; !p.suspected {
				r.noteLongScanners(p.longScans.users)
			}
		}
	}
	if wereRunning || wereReported || a.quiescing {
		r.admitFromQueue()
	}
}

// noteLongScanners keeps these users from prolonging the quiescence with further scans.
func (r *Replica) noteLongScanners(users []string) {
	a := &r.admission
	for _, user := range users {
		if slices.Contains(a.longScanners, user) {
			continue
		}
		a.longScanners = append(a.longScanners, user)
		// Other global commands clear the list, so one stuck voter could otherwise restart the deadline for a minute.
		if r.now < r.quiescence.beganAt+r.timing.Recover+r.timing.Resend {
			r.restartQuiesceDeadline()
		}
	}
}

// longScanReport holds the Gossip.LongScans of a voter. A scan may be long at one voter only, because the others
// remember its deleted keys or have compacted them.
type longScanReport struct {
	users     []string
	beganAt   time.Duration // since when all gossip of the voter has named some user
	expiresAt time.Duration
}

// updateScanReport replaces the users of a report. It expires at most Timing.Recover after it began, so that a stuck
// voter cannot stop these users for good.
func (r *Replica) updateScanReport(s *longScanReport, users []string) {
	if len(s.users) == 0 {
		s.beganAt = r.now
	}
	s.users, s.expiresAt = users, min(r.reportExpiry(true), s.beganAt+r.timing.Recover)
}

// reportedScans returns the users whose scans are running at other voters, perhaps with duplicates.
func (r *Replica) reportedScans() (users []string) {
	for i := range r.peers {
		if s := &r.peers[i].longScans; r.now < s.expiresAt {
			users = append(users, s.users...)
		}
	}
	return users
}

func (s *LongScanUsers) areRunning() bool { return len(s.Running) > 0 }

func (a *admission) longScansArePossible() bool {
	s := &a.longScans
	return len(s.Possible) > 0 || len(s.Chained) > 0 || s.areRunning() || len(a.scansAtPeers) > 0
}

// isKeepAlive reports whether a command is a short operation of a user on its own session.
func isKeepAlive(c *Command) bool {
	return c.Requests[0].OnBehalfOf == "" && c.kind() == shortSessionOp
}

// admitPastLongScans proposes what must not wait for the end of the running scans: keep-alives, or a lease would end,
// and one short expiry, because others may need its keys. Their instances are adjacent, so they only leave one gap.
func (r *Replica) admitPastLongScans() {
	const expiryBytesMax = 1 << 10
	a := &r.admission
	isShortExpiry := func(c *Command) bool { return c.Requests[0].OnBehalfOf != "" && c.Size() <= expiryBytesMax }
	a.passesLongScans = isKeepAlive
	r.admitFromQueue()
	a.passesLongScans = isShortExpiry
	if next := a.queue.popFirst(a.hasRoom); next != nil {
		r.admit(next)
	}
	a.passesLongScans = nil
}

// waitsForLongScans reports whether a command must wait because of the scans of its user (rule X16).
func (a *admission) waitsForLongScans(c *Command) bool {
	if slices.Contains(a.scansAtPeers, c.Requests[0].User) && c.MayBeInterrupted() {
		return true
	}
	return slices.Contains(a.longScans.Running, c.Requests[0].Originator()) &&
		(a.passesLongScans == nil || !a.passesLongScans(c))
}

// waitsForQuiescence reports whether an ordinary command must wait for the end of quiescence (rule L17).
func (a *admission) waitsForQuiescence(c *Command) bool {
	switch {
	case !a.quiescing:
		return false
	case a.pendingGlobal == nil && a.longScans.areRunning():
		return false // it must not wait for the scans of another user
	case a.pendingGlobal != nil && a.pendingGlobal.phase == Committed && !a.pendingGlobal.noOp:
		return true // it could not be executed sooner, but it could extend the chain that the global command waits for
	}
	user, stage := c.Requests[0].Account(), a.quiesceStage
	isLongScanner := slices.Contains(a.longScanners, user)
	if a.pendingGlobal != nil || isLongScanner {
		stage = FinalStage
	}
	switch inFlight := a.byUser[user]; {
	case stage == ScanStage:
		return false
	case inFlight.bytes+c.Size() > a.limits.ReserveBytes():
		return true
	case isLongScanner || slices.Contains(a.longScans.Possible, user):
		return (stage == FinalStage || inFlight.scans > 0) && c.MayBeInterrupted()
	default:
		return inFlight.scans > 0 && slices.Contains(a.longScans.Chained, user) && c.MayBeInterrupted()
	}
}

// MayBeInterrupted reports whether executing the command may take several turns at all replicas (rule X14): it is a
// single write that scans, or that has so many accesses that it can wait long for the disk. Rules X16 and L17 treat
// both as scans. The requests of a batch have one key each, and cannot be undone together.
func (c *Command) MayBeInterrupted() bool {
	const uninterruptedAccessesMax = 64
	f := c.Footprint
	isScan := func(a Access) bool { return a.Range && a.Space == SpaceState || a.Mode == Everything }
	return len(c.Requests) == 1 && !f.ReadsOnly() && (len(f) > uninterruptedAccessesMax || slices.ContainsFunc(f, isScan))
}
