package clients

import (
	"cmp"
	"slices"
	"time"
)

// Policy determines when a client moves from one replica to another. Zero fields are set to their defaults.
type Policy struct {
	// Ratio and Margin define when another replica is clearly nearer: its round trip must be less than Ratio times that of
	// the current one, and shorter by at least Margin. The defaults are 0.7 and 2 ms, so clients do not move within a
	// site.
	Ratio  float64
	Margin time.Duration
	// Rounds is the number of consecutive probes for which a replica must be clearly nearer before the client moves to
	// it. The default is 3.
	Rounds int
	// SuspectAfter is the time after which the client avoids a replica that has not responded to a probe. The default is
	// 1.5 s.
	SuspectAfter time.Duration
	// StallAfter applies to replicas that respond to probes but do not execute operations, for example because they cannot
	// reach a quorum. If there is no progress for StallAfter, the replica is avoided for AvoidFor, and longer each time,
	// up to 16 times AvoidFor. The defaults are 3 s and 2 s.
	StallAfter time.Duration
	AvoidFor   time.Duration
	// HedgeAfter is the shortest time without progress after which the client uses another replica until the first one
	// responds. It waits at least three times as long as a typical operation takes. It also sends the open reads and
	// writes of a session to the other replica, but in the long run no more than one in ten operations. The default is 200
	// ms.
	//
	// A request of more than 64 KiB is only sent to another replica if the first one rejects it or is unreachable.
	HedgeAfter time.Duration
}

func (p Policy) withDefaults() Policy {
	p.Ratio = cmp.Or(p.Ratio, 0.7)
	p.Margin = cmp.Or(p.Margin, 2*time.Millisecond)
	p.Rounds = cmp.Or(p.Rounds, 3)
	p.SuspectAfter = cmp.Or(p.SuspectAfter, 1500*time.Millisecond)
	p.StallAfter = cmp.Or(p.StallAfter, 3*time.Second)
	p.AvoidFor = cmp.Or(p.AvoidFor, 2*time.Second)
	p.HedgeAfter = cmp.Or(p.HedgeAfter, 200*time.Millisecond)
	return p
}

// penaltyDoublingsMax limits how long a stalled replica is avoided.
const penaltyDoublingsMax = 4

// replicaSelector chooses the replica to be used. It is deterministic, because it only depends on the events and times
// that are passed to it. It is not safe for concurrent use.
//
// Invariants: replicas is sorted by ID, and current is 0 or one of these IDs.
type replicaSelector struct {
	policy   Policy
	current  ReplicaID
	replicas []replicaHealth
}

// replicaHealth is the selector's state for one connected replica.
type replicaHealth struct {
	replica          ReplicaID
	lastRTT          time.Duration // round trip of the last probe
	rtt              time.Duration // smoothed; 0 before the first measurement
	probeAge         time.Duration // age of the unanswered probe
	extraWriteDelay  time.Duration // how much longer writes take there, according to the replica
	hasLateOperation bool          // whether an operation takes much longer than usual there
	draining         bool
	isolated         bool      // whether the replica is cut off from a quorum
	catchingUp       bool      // whether it is far behind the others
	learner          bool      // whether it is a learner, which choose never returns
	avoidUntil       time.Time // end of the penalty for failed requests, see penalize
	penaltyCount     int       // number of consecutive penalties
	nearerProbeCount int       // number of consecutive probes for which it was clearly nearer than current
}

func newSelector(policy Policy) replicaSelector {
	return replicaSelector{policy: policy.withDefaults()}
}

func (s *replicaSelector) find(replica ReplicaID) (int, bool) {
	return slices.BinarySearchFunc(s.replicas, replica,
		func(have replicaHealth, want ReplicaID) int { return cmp.Compare(have.replica, want) })
}

func (s *replicaSelector) lookup(replica ReplicaID) *replicaHealth {
	if i, ok := s.find(replica); ok {
		return &s.replicas[i]
	}
	return nil
}

// add adds a newly connected replica, without any earlier measurements.
func (s *replicaSelector) add(replica ReplicaID) {
	s.remove(replica)
	i, _ := s.find(replica)
	s.replicas = slices.Insert(s.replicas, i, replicaHealth{replica: replica})
}

// remove removes a disconnected replica.
func (s *replicaSelector) remove(replica ReplicaID) {
	if i, ok := s.find(replica); ok {
		s.replicas = slices.Delete(s.replicas, i, i+1)
	}
	if s.current == replica {
		s.current = 0
	}
}

// setDraining records whether the replica is shutting down.
func (s *replicaSelector) setDraining(replica ReplicaID, draining bool) {
	if r := s.lookup(replica); r != nil {
		r.draining = draining
	}
}

// setIsolated records whether the replica is unable to reach a quorum. It reports whether the quorum has just been
// lost.
func (s *replicaSelector) setIsolated(replica ReplicaID, isolated bool) (lost bool) {
	r := s.lookup(replica)
	if r == nil {
		return false
	}
	lost, r.isolated = isolated && !r.isolated, isolated
	return lost
}

// setCatchingUp records whether the replica is far behind the others. It reports whether this has just begun.
func (s *replicaSelector) setCatchingUp(replica ReplicaID, catchingUp bool) (begun bool) {
	if r := s.lookup(replica); r != nil {
		begun, r.catchingUp = catchingUp && !r.catchingUp, catchingUp
	}
	return begun
}

// setSlowness records how much longer writes take because the replica is slow.
func (s *replicaSelector) setSlowness(replica ReplicaID, slowness time.Duration) {
	if r := s.lookup(replica); r != nil {
		r.extraWriteDelay = slowness
	}
}

// setLate records whether an operation takes much longer than usual at the replica, see connPool.hedgeIfLate.
func (s *replicaSelector) setLate(replica ReplicaID, late bool) {
	if r := s.lookup(replica); r != nil {
		r.hasLateOperation = late
	}
}

// setVoter records whether the replica is a voter.
func (s *replicaSelector) setVoter(replica ReplicaID, isVoter bool) {
	if r := s.lookup(replica); r != nil {
		r.learner = !isVoter
	}
	if !isVoter && s.current == replica {
		s.current = 0
	}
}

// penalize stops using a replica for a while because it does not execute requests. If more requests fail during that
// time, the penalty is not extended, because these requests were sent before the penalty began.
func (s *replicaSelector) penalize(replica ReplicaID, now time.Time) {
	r := s.lookup(replica)
	if r == nil || now.Before(r.avoidUntil) {
		return
	}
	r.avoidUntil = now.Add(s.policy.AvoidFor << min(r.penaltyCount, penaltyDoublingsMax))
	r.penaltyCount++
}

// resetPenalty records that the replica is executing requests, so that the next penalty is short again.
func (s *replicaSelector) resetPenalty(replica ReplicaID) {
	if r := s.lookup(replica); r != nil {
		r.penaltyCount = 0
	}
}

// setProbeAge records the age of the unanswered probe.
func (s *replicaSelector) setProbeAge(replica ReplicaID, waiting time.Duration) {
	if r := s.lookup(replica); r != nil {
		r.probeAge = waiting
	}
}

// recordRTT updates the smoothed round trip and the streaks after a replica has answered a probe.
func (s *replicaSelector) recordRTT(replica ReplicaID, rtt time.Duration) {
	r := s.lookup(replica)
	if r == nil {
		return
	}
	rtt = max(rtt, 1)
	if r.rtt == 0 {
		r.rtt = rtt
	} else {
		r.rtt += (rtt - r.rtt) / 4
	}
	r.lastRTT, r.probeAge = rtt, 0
	s.updateNearerProbeCounts(r)
}

// updateNearerProbeCounts counts, for each replica, its streak: the probes in a row at which it was clearly nearer than
// the current one. A probe of another replica extends or ends that replica's streak. A probe of the current replica can
// only end streaks, so that a fast probe of another replica is not counted twice.
func (s *replicaSelector) updateNearerProbeCounts(probed *replicaHealth) {
	current := s.lookup(s.current)
	if current == nil {
		return
	}
	for i := range s.replicas {
		r := &s.replicas[i]
		switch {
		case !s.clearlyNearer(r, current):
			r.nearerProbeCount = 0
		case r == probed:
			r.nearerProbeCount++
		}
	}
}

func (s *replicaSelector) clearlyNearer(r, current *replicaHealth) bool {
	if r == current || r.rtt == 0 || current.rtt == 0 {
		return false
	}
	distance := current.effectiveRTT()
	limit := time.Duration(s.policy.Ratio * float64(distance))
	return r.effectiveRTT() < limit && distance-r.effectiveRTT() >= s.policy.Margin
}

// effectiveRTT returns the smoothed round trip, or the age of the unanswered probe if that is longer. A slow replica
// counts as farther away.
func (r *replicaHealth) effectiveRTT() time.Duration {
	return max(r.rtt, r.probeAge) + r.extraWriteDelay
}

// choose returns the replica to use now, or 0 if no voter is connected.
//
// If the current replica is unhealthy, another one is used immediately. If it is healthy, another one must have been
// clearly nearer for Rounds probes. If there is no healthy replica, the least bad one is used, because the suspicion
// may be wrong.
func (s *replicaSelector) choose(now time.Time) ReplicaID {
	current := s.lookup(s.current)
	currentHealthy := current != nil && s.faultRank(current, now) == 0
	var best *replicaHealth
	for i := range s.replicas {
		r := &s.replicas[i]
		mustBeBetter := currentHealthy && r != current
		if r.learner || mustBeBetter && !s.isWorthMovingTo(r, now) {
			continue
		}
		if best == nil || s.isPreferred(r, best, now) {
			best = r
		}
	}
	if best == nil {
		s.current = 0
		return 0
	}
	s.moveTo(best.replica)
	return s.current
}

// bestHealthyExcept returns the best healthy replica other than avoid, or 0. It does not change current.
func (s *replicaSelector) bestHealthyExcept(avoid ReplicaID, now time.Time) ReplicaID {
	if current := s.lookup(s.current); current != nil && s.current != avoid && s.faultRank(current, now) == 0 {
		return s.current
	}
	var best *replicaHealth
	for i := range s.replicas {
		r := &s.replicas[i]
		if r.learner || r.replica == avoid || s.faultRank(r, now) > 0 {
			continue
		}
		if best == nil || s.isPreferred(r, best, now) {
			best = r
		}
	}
	if best == nil {
		return 0
	}
	return best.replica
}

// anyVoterHasQuorum reports whether any voter responds and reports that it has a quorum.
func (s *replicaSelector) anyVoterHasQuorum(now time.Time) bool {
	for i := range s.replicas {
		if r := &s.replicas[i]; !r.learner && s.faultRank(r, now) <= rankCatchingUp {
			return true
		}
	}
	return false
}

// fallbackIfLate returns replica, or the best responsive voter while an operation at replica is overdue. Since current
// does not change, the client moves back as soon as the replica responds.
func (s *replicaSelector) fallbackIfLate(replica ReplicaID, now time.Time) ReplicaID {
	if r := s.lookup(replica); r != nil && r.hasLateOperation {
		return cmp.Or(s.bestResponsiveVoter(now), replica)
	}
	return replica
}

// isWorthMovingTo reports whether a replica is healthy, and has been clearly nearer than the current one for long
// enough.
func (s *replicaSelector) isWorthMovingTo(r *replicaHealth, now time.Time) bool {
	hasFault := s.faultRank(r, now) > 0
	return !hasFault && r.nearerProbeCount >= s.policy.Rounds
}

// bestResponsiveVoter returns the best healthy voter that responds to operations and probes in time, or 0.
func (s *replicaSelector) bestResponsiveVoter(now time.Time) ReplicaID {
	var best *replicaHealth
	for i := range s.replicas {
		r := &s.replicas[i]
		isOverdue := r.hasLateOperation || r.probeAge > r.rtt+r.rtt/4+2*busyTickInterval
		if r.learner || isOverdue || s.faultRank(r, now) > 0 {
			continue
		}
		if best == nil || s.isPreferred(r, best, now) {
			best = r
		}
	}
	if best == nil {
		return 0
	}
	return best.replica
}

// nearestHealthy returns the nearest healthy replica other than avoid, including learners, or 0.
func (s *replicaSelector) nearestHealthy(avoid ReplicaID, now time.Time) ReplicaID {
	var best *replicaHealth
	for i := range s.replicas {
		r := &s.replicas[i]
		if r.replica == avoid || r.hasLateOperation || s.faultRank(r, now) > 0 {
			continue
		}
		if best == nil || s.isPreferred(r, best, now) {
			best = r
		}
	}
	if best == nil {
		return 0
	}
	return best.replica
}

// bestUntriedVoter returns the best voter that is not in tried, or 0. avoid is only returned if there is no other.
func (s *replicaSelector) bestUntriedVoter(tried []ReplicaID, avoid ReplicaID, now time.Time) ReplicaID {
	var best *replicaHealth
	for i := range s.replicas {
		r := &s.replicas[i]
		if r.learner || slices.Contains(tried, r.replica) {
			continue
		}
		anyIsBetter := best == nil || best.replica == avoid
		if anyIsBetter || r.replica != avoid && s.isPreferred(r, best, now) {
			best = r
		}
	}
	if best == nil {
		return 0
	}
	return best.replica
}

func (s *replicaSelector) moveTo(replica ReplicaID) {
	if s.current == replica {
		return
	}
	s.current = replica
	for i := range s.replicas {
		s.replicas[i].nearerProbeCount = 0
	}
}

// The results of faultRank for a replica that is not healthy.
const (
	rankPenalized = iota + 1
	rankCatchingUp
	rankRefusing
	rankSilent
)

// faultRank ranks the reasons for not using a replica. 0 means that it is healthy. Silence is the worst, because a
// replica with any other fault can at least reject a request.
func (s *replicaSelector) faultRank(r *replicaHealth, now time.Time) int {
	switch {
	case r.probeAge >= s.policy.SuspectAfter:
		return rankSilent
	case r.draining, r.isolated:
		return rankRefusing
	case r.catchingUp:
		return rankCatchingUp
	case now.Before(r.avoidUntil):
		return rankPenalized
	default:
		return 0
	}
}

// isPreferred orders replicas by faultRank, then by distance, with unmeasured ones last. If two are equal, the current
// one comes first, so that the client does not move without a reason.
func (s *replicaSelector) isPreferred(a, b *replicaHealth, now time.Time) bool {
	badness := s.faultRank(a, now)
	if d := cmp.Compare(badness, s.faultRank(b, now)); d != 0 {
		return d < 0
	}
	if badness > 0 && (a.replica == s.current || b.replica == s.current) {
		return a.replica == s.current
	}
	if (a.rtt == 0) != (b.rtt == 0) {
		return b.rtt == 0
	}
	if d := cmp.Compare(a.effectiveRTT(), b.effectiveRTT()); d != 0 {
		return d < 0
	}
	return a.replica == s.current
}
