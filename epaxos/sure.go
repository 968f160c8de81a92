package epaxos

import (
	"cmp"
	"time"
)

// A commit on a sure quorum needs no sync (docs/internals/protocol, rule S2). So a leader that has a fast quorum can
// either save its commit, or wait for the remaining votes. It does what has recently been faster. Within a site with
// slow disks, that is waiting. Between regions, it is the save.

const (
	// meanSmoothingDivisor is the inverse of the weight of a new measurement in a mean.
	meanSmoothingDivisor = 8
	// minSmoothingDivisor is the same for a minimum, which must rise when the disk gets slower.
	minSmoothingDivisor = 32
	// A leader waits for a sure quorum for at most the time of sureWaitSavesMax saves. One measurement of meanSureLag
	// counts as at most the time of sureLagSavesMax saves, so that the mean recovers soon after an outage.
	sureWaitSavesMax = 2
	sureLagSavesMax  = 4
)

// sureQuorumTracker contains recent times.
type sureQuorumTracker struct {
	saveTime         time.Duration // a mean
	meanSureLag      time.Duration // the mean from a fast quorum to a sure one
	shortestSaveTime time.Duration // about the shortest save, which did not also wait for a busy processor
}

// NoteSaveTime records how long the caller has needed for a save.
func (r *Replica) NoteSaveTime(d time.Duration) {
	r.sureQuorum.saveTime += (d - r.sureQuorum.saveTime) / meanSmoothingDivisor
	shortest := cmp.Or(r.sureQuorum.shortestSaveTime, d)
	r.sureQuorum.shortestSaveTime = min(d, shortest+(d-shortest)/minSmoothingDivisor)
}

// hasSureQuorum reports whether the votes decide an own instance even if this replica forgets the commit.
func (r *Replica) hasSureQuorum(in *instance) bool {
	return r.members.hasSureQuorum(in.column, in.equalVotes)
}

// awaitsSureQuorum reports whether an instance with a fast quorum waits for a sure one. expected contains the voters
// that have cast equal votes, or still may.
func (r *Replica) awaitsSureQuorum(in *instance, expected columnSet) bool {
	mayBecomeSure := !r.hasSureQuorum(in) && r.members.hasSureQuorum(in.column, expected)
	isWaitingFaster := r.sureQuorum.meanSureLag < r.sureQuorum.saveTime && !in.isWaitingForReaders()
	return mayBecomeSure && isWaitingFaster && r.awaitVotes(in, sureWaitSavesMax*r.sureQuorum.saveTime)
}

// countEqualVote counts a vote for an own instance. It may arrive after the commit, and then only serves to measure.
func (r *Replica) countEqualVote(in *instance, from int) {
	wasFast := r.members.hasFastQuorum(in.column, in.equalVotes)
	in.equalVotes = in.equalVotes.with(from)
	if !wasFast && r.members.hasFastQuorum(in.column, in.equalVotes) {
		in.fastQuorumAt = r.now
	}
	if r.members.hasSureQuorum(in.column, in.equalVotes) {
		r.noteSureLag(in)
	}
}

func (r *Replica) noteSureLag(in *instance) {
	if in.fastQuorumAt > 0 {
		lag := min(r.now-in.fastQuorumAt, sureLagSavesMax*r.sureQuorum.saveTime)
		r.sureQuorum.meanSureLag += (lag - r.sureQuorum.meanSureLag) / meanSmoothingDivisor
		in.fastQuorumAt = 0
	}
}
