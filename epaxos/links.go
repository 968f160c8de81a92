package epaxos

import "time"

// Which voters reach each other (docs/internals/protocol, rule N10). A suspicion alone cannot tell a voter that has
// crashed from one behind a cut link. So voters share whom they reach, and each one puts these reports together. This
// only affects speed.

// cutLinkDelay is how long a link must be cut before it moves the home. After a crash, some voters reach the crashed
// one for a little longer than the others, until they miss its heartbeats.
const cutLinkDelay = 2 * time.Second

// cutLinks contains the voters at either end of a cut link.
type cutLinks struct {
	votersWithLastingCut columnSet // those that have had one for cutLinkDelay
	votersWithCut        columnSet // those that have one now
	unchangedSince       time.Duration
}

// votersReachedBy returns the voters that a voter reaches, which include itself. It is empty if we have no current
// report.
func (r *Replica) votersReachedBy(column int) columnSet {
	switch p := &r.peers[column]; {
	case column == r.column:
		return r.unsuspectedVoters()
	case p.suspected:
		return 0
	default:
		return p.reachedVoters
	}
}

// connectedVoters returns the voters that a slow quorum reaches.
func (r *Replica) connectedVoters() (connected columnSet) {
	var reachers [VotersMax]columnSet
	for reporter := range r.peers {
		for column := range r.votersReachedBy(reporter).columns() {
			reachers[column] = reachers[column].with(reporter)
		}
	}
	for column := range r.peers {
		if reachers[column].with(column).count() >= r.members.SlowQuorum() {
			connected = connected.with(column)
		}
	}
	return connected
}

// updateCutLinks looks for connected voters that do not reach each other.
func (r *Replica) updateCutLinks() {
	var seen columnSet
	connected := r.connectedVoters()
	for column := range connected.columns() {
		if reached := r.votersReachedBy(column); reached != 0 && !reached.contains(connected) {
			seen |= (connected &^ reached).with(column)
		}
	}
	c := &r.cutLinks
	if seen != c.votersWithCut {
		c.votersWithCut, c.unchangedSince = seen, r.now
	}
	c.votersWithLastingCut &= seen
	if r.now-c.unchangedSince >= cutLinkDelay {
		c.votersWithLastingCut = seen
	}
}
