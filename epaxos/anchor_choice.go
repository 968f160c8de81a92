package epaxos

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// The choice of the anchor and its deputies (docs/internals/protocol, rule N9). Each voter computes the best choice
// from the shared round trips, and the one that would be its anchor proposes it. This only affects speed.

const (
	// A voter proposes a change when it has wanted the same anchor for anchorMoveDelay. Each change ends an epoch, which
	// pauses all writes, and there is no hurry, because the home has moved already (rule N1). The shorter
	// anchorFirstDelay applies to the first anchor of a healthy cluster, to the operator's choice, and if the anchor must
	// be given up.
	anchorMoveDelay  = 5 * time.Minute
	anchorFirstDelay = 2 * time.Second
	// anchorProbesMin is how many probes of a voter must return before we trust that it is far away. The first one may
	// have waited for its connection.
	anchorProbesMin = 3
	// giveUpMarginPercent is how much the anchor and its deputies may delay a fast quorum after a failure. Beyond it, even
	// the two round trips of the slow path would be faster.
	giveUpMarginPercent = 100
)

// anchorChooser contains the change that this replica wants to propose.
type anchorChooser struct {
	wantedAnchoring *Anchoring // nil if there is none
	wantedSince     time.Duration
	proposalDelay   time.Duration // how long it must have been wanted

	cachedBetterAnchoring *Anchoring    // the last result of betterAnchoring, which is too slow for each tick
	comparedVoters        columnSet     // its argument
	nextComparisonAt      time.Duration // when to compute it again
}

// DueAnchoring returns what this replica should now propose in a Reconfigure, or nil. The caller must not modify it.
func (r *Replica) DueAnchoring() *Anchoring {
	c := &r.anchorChooser
	isMeasured := r.members.PreferredAnchor == r.id || r.hasFarVoter(anchorProbesMin)
	if r.now-c.wantedSince < c.proposalDelay || !isMeasured {
		return nil
	}
	return c.wantedAnchoring
}

// InheritMeasurements takes over what the replica of the previous epoch has found out about the same voters. Renewals
// end an epoch every few seconds while a voter is down under load, so the anchor could otherwise never move then.
func (r *Replica) InheritMeasurements(previous *Replica) {
	m, old := &r.members, &previous.members
	if !slices.Equal(m.Voters, old.Voters) {
		return
	}
	r.distances = previous.distances
	hasSameChoice := m.Anchor == old.Anchor && slices.Equal(m.Deputies, old.Deputies)
	if hasSameChoice && m.F == old.F && m.E == old.E && m.PreferredAnchor == old.PreferredAnchor {
		r.anchorChooser = previous.anchorChooser
		r.anchorIsTooFar, r.homeColumn = previous.anchorIsTooFar, previous.homeColumn
	}
	for column := range r.peers {
		p, before := &r.peers[column], &previous.peers[column]
		p.typicalStall, p.reachedVoters = before.typicalStall, before.reachedVoters
	}
}

// updateWantedAnchoring updates the change that this replica wants.
func (r *Replica) updateWantedAnchoring() {
	c, m := &r.anchorChooser, &r.members
	if !m.CanHaveAnchor() || r.admission.limits.Homes == 0 {
		return
	}
	before, working := c.wantedAnchoring, r.workingVoters()
	c.wantedAnchoring, c.proposalDelay = nil, anchorFirstDelay
	switch {
	case r.isHome() && r.anchoringBlocksFastPath():
		c.wantedAnchoring = &Anchoring{}
	case working.count() >= m.SlowQuorum() && r.distances.isComplete(working):
		if r.now >= c.nextComparisonAt || working != c.comparedVoters {
			c.cachedBetterAnchoring, c.comparedVoters = r.betterAnchoring(working), working
			c.nextComparisonAt = r.now + r.timing.Resend
		}
		c.wantedAnchoring = c.cachedBetterAnchoring
		// With the short delay after a failure, giving up an anchor and choosing one could alternate.
		isFirst := m.Anchor == 0 && r.healthyVoters() == m.allVoters()
		if !isFirst && !r.awaitsPreferredAnchor() {
			c.proposalDelay = anchorMoveDelay
		}
	}
	if before == nil || c.wantedAnchoring == nil || before.Anchor != c.wantedAnchoring.Anchor {
		c.wantedSince = r.now
	}
}

// awaitsPreferredAnchor reports whether the operator has chosen a voter that works, and is not the anchor yet.
func (r *Replica) awaitsPreferredAnchor() bool {
	m := &r.members
	preferred, isChosen := m.Column(m.PreferredAnchor)
	return isChosen && m.PreferredAnchor != m.Anchor && m.CanHaveAnchor() && r.workingVoters().has(preferred)
}

// workingVoters returns those that are connected (rule N10), and neither slow nor lossy. Unlike healthyVoters, this
// does not depend on the suspicions of one voter, which must not end an epoch.
func (r *Replica) workingVoters() columnSet { return r.connectedVoters() &^ r.sickVoters() }

// hasFarVoter reports whether a voter in another site has returned at least so many probes.
func (r *Replica) hasFarVoter(probesMin int) bool {
	otherSites := r.members.allVoters() &^ r.distances.sites[r.column]
	for column := range otherSites.columns() {
		if r.peers[column].probes.roundTrips.count >= probesMin {
			return true
		}
	}
	return false
}

// anchoringBlocksFastPath reports whether enough voters are healthy for a fast quorum, but the anchor or a deputy has
// failed, and rule P9 leaves them none, or only one with a voter that is very far away.
func (r *Replica) anchoringBlocksFastPath() bool {
	m, working := &r.members, r.workingVoters()
	if working.contains(m.anchorAndDeputies()) || r.healthyVoters().count() < m.FastQuorum() {
		return false
	}
	return !m.lacksAtMostOneAnchorOrDeputy(working) || r.distances.delaysLeader(m, r.column, working, giveUpMarginPercent)
}

// betterAnchoring returns the best choice among the working voters if it is worth a change, and this replica is the
// one to propose it.
func (r *Replica) betterAnchoring(working columnSet) *Anchoring {
	d, present := &r.distances, &r.members
	hasFailure := !working.contains(present.anchorAndDeputies())
	if preferred, isChosen := present.Column(present.PreferredAnchor); isChosen && working.has(preferred) {
		if preferred != r.column || present.Anchor == r.id && !hasFailure {
			return nil
		}
		return new(d.withPreferredAnchor(*present, preferred, working).Anchoring)
	}
	if !r.hasFarVoter(0) {
		return nil
	}
	best := d.withBestAnchoring(*present, working)
	if proposer := cmp.Or(best.Anchor, present.Anchor); proposer != r.id {
		return nil
	}
	if present.Anchor == 0 || hasFailure || !d.isSuitableAnchoring(present, working, clearMarginPercent) {
		return &best.Anchoring
	}
	presentTime, bestTime := d.contendedResponseTime(present, working), d.contendedResponseTime(&best, working)
	if exceedsByMargin(presentTime, bestTime, clearMarginPercent) {
		return &best.Anchoring
	}
	return nil
}

// BestAnchoring returns what the voters choose if they measure these round trips, which are by column.
func (m Membership) BestAnchoring(roundTrip func(from, to int) time.Duration) Anchoring {
	if !m.CanHaveAnchor() {
		return Anchoring{}
	}
	d := newDistances(m.N())
	for from := range m.Voters {
		for to := range from {
			d.note(from, to, max(roundTrip(from, to), 1))
		}
	}
	return d.withBestAnchoring(m, m.allVoters()).Anchoring
}

// withBestAnchoring returns the membership with the best suitable choice among the working voters. That is none if
// deputies would gain little.
func (d *distances) withBestAnchoring(m Membership, working columnSet) Membership {
	m.Anchoring = Anchoring{}
	choices := make([]Membership, m.N()) // by anchor
	var anchors columnSet
	for anchor := range working.columns() {
		choices[anchor] = d.withBestDeputies(m, anchor, working, d.isSuitableChoice)
		if choices[anchor].Anchor != 0 {
			anchors = anchors.with(anchor)
		}
	}
	if anchors == 0 {
		return m
	}
	timeOf := func(anchor int) time.Duration { return d.timeViaAnchor(&choices[anchor], working) }
	best := choices[firstOfTheFastest(anchors, timeOf)]
	plainTime, bestTime := d.contendedResponseTime(&m, working), d.contendedResponseTime(&best, working)
	if len(best.Deputies) > 0 && !exceedsByMargin(plainTime, bestTime, clearMarginPercent) {
		return m
	}
	return best
}

// withPreferredAnchor returns the membership with the anchor that the operator has chosen. If no deputies are suitable
// for it, it gets the fastest.
func (d *distances) withPreferredAnchor(m Membership, anchor int, working columnSet) Membership {
	m.Anchoring = Anchoring{}
	if best := d.withBestDeputies(m, anchor, working, d.isSuitableChoice); best.Anchor != 0 {
		return best
	}
	return d.withBestDeputies(m, anchor, working, func(*Membership, columnSet) bool { return true })
}

// withBestDeputies returns the membership with an anchor and the best deputies that are allowed, if there are any.
func (d *distances) withBestDeputies(
	m Membership, anchor int, working columnSet, isAllowed func(*Membership, columnSet) bool,
) Membership {
	best, shortest := m, time.Duration(math.MaxInt64)
	for deputies := range m.allVoters() {
		if deputies.count() != m.F-1 || deputies.has(anchor) || !working.contains(deputies) {
			continue
		}
		m.Anchoring = Anchoring{Anchor: m.Voters[anchor]}
		for deputy := range deputies.columns() {
			m.Deputies = append(m.Deputies, m.Voters[deputy])
		}
		if t := d.timeViaAnchor(&m, working); t < shortest && isAllowed(&m, working) {
			best, shortest = m, t
		}
	}
	return best
}

// contendedResponseTime returns the mean response time of the running voters for a contended key.
func (d *distances) contendedResponseTime(m *Membership, running columnSet) time.Duration {
	if m.Anchor != 0 {
		return d.timeViaAnchor(m, running)
	}
	shortest := unknownTime
	for home := range running.columns() {
		shortest = min(shortest, d.timeViaHome(m, home, running))
	}
	return shortest
}

func (d *distances) isSuitableChoice(m *Membership, working columnSet) bool {
	return d.isSuitableAnchoring(m, working, noiseMarginPercent)
}

// isSuitableAnchoring reports whether the anchor and its deputies are in different sites, and delay no write without
// conflicts by more than a margin: neither while all voters run, nor after the failure of one voter or site. A voter
// that does not work counts as running if its round trips are known, because it may return.
func (d *distances) isSuitableAnchoring(m *Membership, working columnSet, marginPercent time.Duration) bool {
	all, named := m.allVoters(), m.anchorAndDeputies()
	if !d.isComplete(all) {
		all = working
	}
	for column := range named.columns() {
		if d.sites[column]&named != columnSetOf(column) {
			return false
		}
	}
	for column := range all.columns() {
		for _, failed := range []columnSet{columnSetOf(column), d.sites[column]} {
			if d.delaysAnyLeader(m, all&^failed, marginPercent) {
				return false
			}
		}
	}
	return !d.delaysAnyLeader(m, all, marginPercent)
}

func (d *distances) delaysAnyLeader(m *Membership, running columnSet, marginPercent time.Duration) bool {
	for leader := range running.columns() {
		if d.delaysLeader(m, leader, running, marginPercent) {
			return true
		}
	}
	return false
}

// delaysLeader reports whether a voter needs longer for a fast quorum of running voters than without an anchor.
func (d *distances) delaysLeader(m *Membership, leader int, running columnSet, marginPercent time.Duration) bool {
	plain := m.WithAnchoring(Anchoring{})
	anchoredTime, plainTime := d.timeToFastQuorum(m, leader, running), d.timeToFastQuorum(&plain, leader, running)
	return exceedsByMargin(anchoredTime, plainTime, marginPercent)
}
