package clients

import (
	"cmp"
	"slices"
	"time"
)

// Policy determines when a client should move from one replica to another. Zero fields are set to their defaults.
type Policy struct {
	// Ratio and Margin define when another replica is clearly nearer: its round trip must be less than Ratio times that
	// of the current one, and shorter by at least Margin. The defaults are 0.7 and 2 ms, which ensures that clients do
	// not move within a site.
	Ratio  float64
	Margin time.Duration
	// Rounds is the number of consecutive probes for which a replica must be clearly nearer before the client moves to
	// it. The default is 3.
	Rounds int
	// SuspectAfter is the time after which a replica should no longer be used if it has not responded to a probe. The
	// default is 1.5 s.
	SuspectAfter time.Duration
	// StallAfter is used for replicas that respond to probes but do not execute operations, for example because they are
	// unable to reach a quorum. If there is no progress for StallAfter, the replica is avoided for AvoidFor, and longer
	// each time, up to 16 times AvoidFor. The defaults are 3 s and 2 s.
	StallAfter time.Duration
	AvoidFor   time.Duration
	// HedgeAfter is the shortest time without progress after which the client uses another replica until the first one
	// responds. It waits at least three times as long as a typical operation takes. It also sends the open reads and
	// writes of a session there, but in the long run no more than one in ten operations. The default is 200 ms.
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

// holdDoublingsMax limits how long a stalled replica will be avoided.
const holdDoublingsMax = 4

// selector chooses the replica to be used. It is deterministic, because it only depends on the events and times that
// are passed to it. It is not safe for concurrent use.
//
// Invariants: standings are sorted by replica, and current is 0 or the replica of a standing.
type selector struct {
	policy    Policy
	current   ReplicaID
	standings []standing
}

// standing is the selector's state for one connected replica.
type standing struct {
	replica   ReplicaID
	last      time.Duration // round trip of the last probe
	rtt       time.Duration // smoothed; 0 before the first measurement
	waiting   time.Duration // age of the unanswered probe
	slowness  time.Duration // how much longer writes take there, according to the replica
	late      bool          // an operation takes much longer than usual
	draining  bool
	isolated  bool      // does not reach a quorum
	learner   bool      // never chosen
	heldUntil time.Time // do not use the replica before, because requests failed
	holds     int       // number of consecutive holds
	nearer    int       // number of consecutive probes for which it was clearly nearer than current
}

func newSelector(policy Policy) selector { return selector{policy: policy.withDefaults()} }

func (s *selector) find(replica ReplicaID) (int, bool) {
	return slices.BinarySearchFunc(s.standings, replica,
		func(have standing, want ReplicaID) int { return cmp.Compare(have.replica, want) })
}

func (s *selector) at(replica ReplicaID) *standing {
	if i, ok := s.find(replica); ok {
		return &s.standings[i]
	}
	return nil
}

// up adds a newly connected replica, without any earlier measurements.
func (s *selector) up(replica ReplicaID) {
	s.down(replica)
	i, _ := s.find(replica)
	s.standings = slices.Insert(s.standings, i, standing{replica: replica})
}

// down removes a disconnected replica.
func (s *selector) down(replica ReplicaID) {
	if i, ok := s.find(replica); ok {
		s.standings = slices.Delete(s.standings, i, i+1)
	}
	if s.current == replica {
		s.current = 0
	}
}

// drain records whether the replica is shutting down and clients should no longer use it.
func (s *selector) drain(replica ReplicaID, draining bool) {
	if st := s.at(replica); st != nil {
		st.draining = draining
	}
}

// isolate records whether the replica is able to reach a quorum. It reports whether the quorum has just been lost.
func (s *selector) isolate(replica ReplicaID, isolated bool) (lost bool) {
	st := s.at(replica)
	if st == nil {
		return false
	}
	lost, st.isolated = isolated && !st.isolated, isolated
	return lost
}

// slow records how much longer writes take because the replica is slow.
func (s *selector) slow(replica ReplicaID, slowness time.Duration) {
	if st := s.at(replica); st != nil {
		st.slowness = slowness
	}
}

// delay records whether the replica is late.
func (s *selector) delay(replica ReplicaID, late bool) {
	if st := s.at(replica); st != nil {
		st.late = late
	}
}

// serves records whether the replica is a voter.
func (s *selector) serves(replica ReplicaID, votes bool) {
	if st := s.at(replica); st != nil {
		st.learner = !votes
	}
	if !votes && s.current == replica {
		s.current = 0
	}
}

// hold stops using a replica for a while because it does not execute requests. If more requests fail during that
// time, it isn't extended, because they were sent before.
func (s *selector) hold(replica ReplicaID, now time.Time) {
	st := s.at(replica)
	if st == nil || now.Before(st.heldUntil) {
		return
	}
	st.heldUntil = now.Add(s.policy.AvoidFor << min(st.holds, holdDoublingsMax))
	st.holds++
}

// serving records that the replica is executing requests, so that the next hold will be short again.
func (s *selector) serving(replica ReplicaID) {
	if st := s.at(replica); st != nil {
		st.holds = 0
	}
}

// overdue records the age of the unanswered probe.
func (s *selector) overdue(replica ReplicaID, waiting time.Duration) {
	if st := s.at(replica); st != nil {
		st.waiting = waiting
	}
}

// observe records the round trip of a probe.
func (s *selector) observe(replica ReplicaID, rtt time.Duration) {
	st := s.at(replica)
	if st == nil {
		return
	}
	rtt = max(rtt, 1)
	if st.rtt == 0 {
		st.rtt = rtt
	} else {
		st.rtt += (rtt - st.rtt) / 4
	}
	st.last, st.waiting = rtt, 0
	s.count(st)
}

// count updates the runs of "clearly nearer". A probe of another replica extends or ends that replica's run. A probe
// of the current replica can only end runs, to ensure that a fast probe of another replica is not counted twice.
func (s *selector) count(probed *standing) {
	current := s.at(s.current)
	if current == nil {
		return
	}
	for i := range s.standings {
		st := &s.standings[i]
		switch {
		case !s.clearlyNearer(st, current):
			st.nearer = 0
		case st == probed:
			st.nearer++
		}
	}
}

func (s *selector) clearlyNearer(st, current *standing) bool {
	if st == current || st.rtt == 0 || current.rtt == 0 {
		return false
	}
	distance := current.distance()
	limit := time.Duration(s.policy.Ratio * float64(distance))
	return st.distance() < limit && distance-st.distance() >= s.policy.Margin
}

// distance returns the smoothed round trip, or the age of the unanswered probe if that is longer. A slow replica
// counts as farther away.
func (st *standing) distance() time.Duration { return max(st.rtt, st.waiting) + st.slowness }

// choose returns the replica that should be used now, or 0 if no voter is connected.
//
// If the current replica is unhealthy, another one is used immediately. If it is healthy, another one must have been
// clearly nearer for Rounds probes. If there is no healthy replica, the least bad one is used, because the suspicion
// might be wrong.
func (s *selector) choose(now time.Time) ReplicaID {
	current := s.at(s.current)
	currentIsWell := current != nil && s.badness(current, now) == 0
	var best *standing
	for i := range s.standings {
		st := &s.standings[i]
		if st.learner || currentIsWell && st != current && (s.badness(st, now) > 0 || st.nearer < s.policy.Rounds) {
			continue
		}
		if best == nil || s.less(st, best, now) {
			best = st
		}
	}
	if best == nil {
		s.current = 0
		return 0
	}
	s.moveTo(best.replica)
	return s.current
}

// alternative returns the best healthy replica other than avoid, or 0. It does not change current.
func (s *selector) alternative(avoid ReplicaID, now time.Time) ReplicaID {
	if current := s.at(s.current); current != nil && s.current != avoid && s.badness(current, now) == 0 {
		return s.current
	}
	var best *standing
	for i := range s.standings {
		st := &s.standings[i]
		if st.learner || st.replica == avoid || s.badness(st, now) > 0 {
			continue
		}
		if best == nil || s.less(st, best, now) {
			best = st
		}
	}
	if best == nil {
		return 0
	}
	return best.replica
}

// unlessLate returns a replica, or its stand-in while it is late. Since current does not change, the client returns as
// soon as the replica responds.
func (s *selector) unlessLate(replica ReplicaID, now time.Time) ReplicaID {
	if st := s.at(replica); st != nil && st.late {
		return cmp.Or(s.standIn(now), replica)
	}
	return replica
}

// standIn returns the best healthy voter that responds to operations and probes in time, or 0.
func (s *selector) standIn(now time.Time) ReplicaID {
	var best *standing
	for i := range s.standings {
		st := &s.standings[i]
		if st.learner || st.late || st.waiting > st.rtt+st.rtt/4+2*tickBusy || s.badness(st, now) > 0 {
			continue
		}
		if best == nil || s.less(st, best, now) {
			best = st
		}
	}
	if best == nil {
		return 0
	}
	return best.replica
}

// nearest returns the nearest healthy replica other than avoid, including learners, or 0.
func (s *selector) nearest(avoid ReplicaID, now time.Time) ReplicaID {
	var best *standing
	for i := range s.standings {
		st := &s.standings[i]
		if st.replica == avoid || st.late || s.badness(st, now) > 0 {
			continue
		}
		if best == nil || s.less(st, best, now) {
			best = st
		}
	}
	if best == nil {
		return 0
	}
	return best.replica
}

// untried returns the best voter that is not in tried, or 0. avoid is only returned if there is no other.
func (s *selector) untried(tried []ReplicaID, avoid ReplicaID, now time.Time) ReplicaID {
	var best *standing
	for i := range s.standings {
		st := &s.standings[i]
		if st.learner || slices.Contains(tried, st.replica) {
			continue
		}
		if best == nil || best.replica == avoid || st.replica != avoid && s.less(st, best, now) {
			best = st
		}
	}
	if best == nil {
		return 0
	}
	return best.replica
}

func (s *selector) moveTo(replica ReplicaID) {
	if s.current == replica {
		return
	}
	s.current = replica
	for i := range s.standings {
		s.standings[i].nearer = 0
	}
}

// badness ranks the reasons for not using a replica. 0 means that it is healthy. Silence is the worst, because other
// replicas are at least able to reject a request.
func (s *selector) badness(st *standing, now time.Time) int {
	switch {
	case st.waiting >= s.policy.SuspectAfter:
		return 3
	case st.draining, st.isolated:
		return 2
	case now.Before(st.heldUntil):
		return 1
	default:
		return 0
	}
}

// less orders replicas by badness, then by distance, with unmeasured ones last. If two are equal, the current one
// comes first, because the client should not move without a reason.
func (s *selector) less(a, b *standing, now time.Time) bool {
	badness := s.badness(a, now)
	if d := cmp.Compare(badness, s.badness(b, now)); d != 0 {
		return d < 0
	}
	if badness > 0 && (a.replica == s.current || b.replica == s.current) {
		return a.replica == s.current
	}
	if (a.rtt == 0) != (b.rtt == 0) {
		return b.rtt == 0
	}
	if d := cmp.Compare(a.distance(), b.distance()); d != 0 {
		return d < 0
	}
	return a.replica == s.current
}
