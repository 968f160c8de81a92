package epaxos

import (
	"cmp"
	"time"
)

// A commit on a sure quorum needs no sync (docs/internals/protocol, rule S2). So a leader that has a fast quorum can
// either save its commit, or wait for the remaining votes. It does what has recently been faster. Within a site with
// slow disks, that is waiting. Between regions, it is the save.

const (
	// recentWeight is the inverse of the weight of a new measurement in a mean.
	recentWeight = 8
	// shortestWeight is the same for a minimum, which must rise when the disk gets slower.
	shortestWeight = 32
	// A leader waits for sureWaitSaves saves at most. A lag counts with sureLagSavesMax of them at most, so that the mean
	// returns soon after an outage.
	sureWaitSaves   = 2
	sureLagSavesMax = 4
)

// sureQuorumTracker contains recent times.
type sureQuorumTracker struct {
	saveTime time.Duration // a mean
	lag      time.Duration // the mean from a fast quorum to a sure one
	diskTime time.Duration // about the shortest save, which did not also wait for a busy processor
}

// NoteSaveTime records how long the caller has needed for a save.
func (r *Replica) NoteSaveTime(d time.Duration) {
	r.sure.saveTime += (d - r.sure.saveTime) / recentWeight
	shortest := cmp.Or(r.sure.diskTime, d)
	r.sure.diskTime = min(d, shortest+(d-shortest)/shortestWeight)
}

// isSure reports whether the votes decide an own instance even if this replica forgets the commit.
func (r *Replica) isSure(in *instance) bool {
	return r.members.hasSureQuorum(in.column, in.equalVotes)
}

// awaitsSureQuorum reports whether an instance with a fast quorum waits for a sure one. expected contains the voters
// that have cast equal votes, or still may.
func (r *Replica) awaitsSureQuorum(in *instance, expected columnSet) bool {
	mayBecomeSure := !r.isSure(in) && r.members.hasSureQuorum(in.column, expected)
	isWaitingFaster := r.sure.lag < r.sure.saveTime && !in.isWaitingForReaders()
	return mayBecomeSure && isWaitingFaster && r.awaitVotes(in, sureWaitSaves*r.sure.saveTime)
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
		lag := min(r.now-in.fastQuorumAt, sureLagSavesMax*r.sure.saveTime)
		r.sure.lag += (lag - r.sure.lag) / recentWeight
		in.fastQuorumAt = 0
	}
}
