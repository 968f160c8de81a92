package epaxos

import (
	"cmp"
	"time"
)

// The choice of the anchor and its deputies (docs/internals/protocol, rule N9). Each voter computes the best choice
// from the shared round trips, and the one that would be its anchor proposes it. This only affects speed.

const (
	// A voter proposes a change when it has wanted one for anchorMoveDelay. Each change ends an epoch, which pauses all
	// writes. The shorter anchorFirstDelay applies if there is no anchor yet, or if the anchor must be given up.
	anchorMoveDelay  = time.Minute
	anchorFirstDelay = 2 * time.Second
	// anchorProbesMin is how many probes of a voter must return before we trust that it is far away. The first one may
	// have waited for its connection.
	anchorProbesMin = 3
)

// anchorChooser contains the change that this replica wants to propose.
type anchorChooser struct {
	wantedAnchoring *Anchoring // nil if there is none
	wantedSince     time.Duration
	proposalDelay   time.Duration // how long it must have been wanted

	cachedBetterAnchoring *Anchoring    // the last result of betterAnchoring, which is too slow for each tick
	nextComparisonAt      time.Duration // when to compute it again
}

// DueAnchoring returns what this replica should now propose in a Reconfigure, or nil. The caller must not modify it.
func (r *Replica) DueAnchoring() *Anchoring {
	c := &r.anchorChooser
	if r.now-c.wantedSince < c.proposalDelay || !r.hasFarVoter(anchorProbesMin) {
		return nil
	}
	return c.wantedAnchoring
}

// updateWantedAnchoring updates the change that this replica wants.
func (r *Replica) updateWantedAnchoring() {
	c, m := &r.anchorChooser, &r.members
	if !m.CanHaveAnchor() || r.admission.limits.Homes == 0 {
		return
	}
	if c.wantedAnchoring == nil {
		c.wantedSince = r.now
	}
	c.wantedAnchoring, c.proposalDelay = nil, anchorFirstDelay
	switch {
	case r.isHome() && r.anchoringBlocksFastPath():
		c.wantedAnchoring = &Anchoring{}
	case r.healthyVoters() != m.allVoters(): // a failure must not move the anchor, because it would move back afterwards
	case r.distances.isComplete() && r.hasFarVoter(1):
		if r.now >= c.nextComparisonAt {
			c.cachedBetterAnchoring, c.nextComparisonAt = r.betterAnchoring(), r.now+r.timing.Resend
		}
		c.wantedAnchoring = c.cachedBetterAnchoring
		if m.Anchor != 0 {
			c.proposalDelay = anchorMoveDelay
		}
	}
}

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

// anchoringBlocksFastPath reports whether enough voters are healthy for a fast quorum, but have none, because two of
// the anchor and its deputies have failed (rule P9).
func (r *Replica) anchoringBlocksFastPath() bool {
	working := r.connectedVoters() &^ r.slowVoters()
	return !r.members.lacksAtMostOneAnchorOrDeputy(working) && r.healthyVoters().count() >= r.members.FastQuorum()
}

// betterAnchoring returns the best choice if it is worth a change, and this replica is the one to propose it.
func (r *Replica) betterAnchoring() *Anchoring {
	d, present := &r.distances, &r.members
	best := d.withBestAnchoring(*present)
	if proposer := cmp.Or(best.Anchor, present.Anchor); proposer != r.id {
		return nil
	}
	if present.Anchor == 0 || !d.isSuitableAnchoring(present, clearMarginPercent) {
		return &best.Anchoring
	}
	if exceedsByMargin(d.contendedResponseTime(present), d.contendedResponseTime(&best), clearMarginPercent) {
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
	return d.withBestAnchoring(m).Anchoring
}

// withBestAnchoring returns the membership with the best suitable choice. That is none if deputies would gain little.
func (d *distances) withBestAnchoring(m Membership) Membership {
	m.Anchoring = Anchoring{}
	choices := make([]Membership, m.N()) // by anchor
	var anchors columnSet
	for anchor := range m.Voters {
		choices[anchor] = d.withBestDeputies(m, anchor)
		if choices[anchor].Anchor != 0 {
			anchors = anchors.with(anchor)
		}
	}
	if anchors == 0 {
		return m
	}
	timeOf := func(anchor int) time.Duration { return d.timeViaAnchor(&choices[anchor]) }
	best := choices[firstOfTheFastest(anchors, timeOf)]
	if len(best.Deputies) > 0 &&
		!exceedsByMargin(d.contendedResponseTime(&m), d.contendedResponseTime(&best), clearMarginPercent) {
		return m
	}
	return best
}

// withBestDeputies returns the membership with an anchor and its best suitable deputies, if there are any.
func (d *distances) withBestDeputies(m Membership, anchor int) Membership {
	best, shortest := m, unknownTime
	for deputies := range m.allVoters() {
		if deputies.count() != m.F-1 || deputies.has(anchor) {
			continue
		}
		m.Anchoring = Anchoring{Anchor: m.Voters[anchor]}
		for deputy := range deputies.columns() {
			m.Deputies = append(m.Deputies, m.Voters[deputy])
		}
		if t := d.timeViaAnchor(&m); t < shortest && d.isSuitableAnchoring(&m, noiseMarginPercent) {
			best, shortest = m, t
		}
	}
	return best
}

// contendedResponseTime returns the mean response time for a contended key, while all voters run.
func (d *distances) contendedResponseTime(m *Membership) time.Duration {
	if m.Anchor != 0 {
		return d.timeViaAnchor(m)
	}
	shortest := unknownTime
	for home := range m.Voters {
		shortest = min(shortest, d.timeViaHome(m, home, m.allVoters()))
	}
	return shortest
}

// isSuitableAnchoring reports whether the anchor and its deputies are in different sites, and delay no write without
// conflicts by more than a margin: neither while all voters run, nor after the failure of one voter or site.
func (d *distances) isSuitableAnchoring(m *Membership, marginPercent time.Duration) bool {
	all, named := m.allVoters(), m.anchorAndDeputies()
	for column := range named.columns() {
		if d.sites[column]&named != columnSetOf(column) {
			return false
		}
	}
	for column := range m.Voters {
		for _, failed := range []columnSet{columnSetOf(column), d.sites[column]} {
			if d.delaysAnyLeader(m, all&^failed, marginPercent) {
				return false
			}
		}
	}
	return !d.delaysAnyLeader(m, all, marginPercent)
}

// delaysAnyLeader reports whether one of the running voters needs longer for a fast quorum than without an anchor.
func (d *distances) delaysAnyLeader(m *Membership, running columnSet, marginPercent time.Duration) bool {
	plain := m.WithAnchoring(Anchoring{})
	for leader := range running.columns() {
		anchoredTime := d.timeToFastQuorum(m, leader, running)
		plainTime := d.timeToFastQuorum(&plain, leader, running)
		if exceedsByMargin(anchoredTime, plainTime, marginPercent) {
			return true
		}
	}
	return false
}
