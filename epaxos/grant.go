package epaxos

import (
	"slices"
	"time"
)

// Local reads (docs/internals/protocol, B). A local reader serves linearizable reads of some ranges without asking
// anybody, as long as it has read grants from f other voters. In return, no write of these ranges is committed before
// the reader knows it, or before the grants have ended. The idea is that of "Paxos Quorum Leases" (Moraru, Andersen,
// Kaminsky, SoCC 2014). Since there is no leader, each vote tells the replica that counts it which grants are running.

const (
	// renewalsPerGrant is how often a local reader requests new grants within Timing.ReadGrant.
	renewalsPerGrant = 5
	// clockDriftPercent is how much faster one clock may run than another (rule B5).
	clockDriftPercent = 10
)

// GrantRenewalInterval is how often a local reader requests new grants. While there are local readers, the caller
// should call Tick at least this often, even if the replica is quiet.
func (t Timing) GrantRenewalInterval() time.Duration { return t.ReadGrant / renewalsPerGrant }

// localRange is a LocalRange in the form that we compare with footprints.
type localRange struct {
	access  Access
	readers columnSet
}

// localRanges contains the ranges of an epoch that have local readers.
type localRanges []localRange

func newLocalRanges(m Membership) (all localRanges) {
	for _, l := range m.LocalReads {
		next := localRange{access: Access{Mode: Read, Range: true, Key: l.Key, End: l.End}}
		for _, reader := range l.Readers {
			if column, votes := m.Column(reader); votes {
				next.readers = next.readers.with(column)
			}
		}
		all = append(all, next)
	}
	return all
}

// affectedReaders returns the local readers whose reads interfere with a command.
func (all localRanges) affectedReaders(f Footprint) (readers columnSet) {
	for i := range all {
		if l := &all[i]; !readers.contains(l.readers) && f.interferesWith(&l.access) {
			readers |= l.readers
		}
	}
	return readers
}

// coveringReaders returns the local readers whose ranges contain every access of a read.
func (all localRanges) coveringReaders(f Footprint) columnSet {
	if len(all) == 0 || !f.ReadsOnly() {
		return 0
	}
	capable := ^columnSet(0)
	for i := range f {
		var readers columnSet
		for j := range all {
			if all[j].access.includes(&f[i]) {
				readers |= all[j].readers
			}
		}
		capable &= readers
	}
	return capable
}

// footprintOf returns a read of all ranges of a local reader. It is empty for other voters.
func (all localRanges) footprintOf(reader int) (f Footprint) {
	for i := range all {
		if all[i].readers.has(reader) {
			f = append(f, all[i].access)
		}
	}
	return f
}

// grantTracker contains the state of local reads that does not belong to one peer.
type grantTracker struct {
	ranges          localRanges
	bootID          uint64 // identifies the requests of this process; 0 until the first one (rule B7)
	nextRenewalAt   time.Duration
	awaitingReaders []*instance // instances that have a quorum and wait for local readers
}

// peerGrants contains the read grants between this replica and a peer. All times are on the clock of this replica.
type peerGrants struct {
	// The grant that this replica has given to the peer.
	givenUntil    time.Duration
	withheldUntil time.Duration // the peer gets no new grant before this time (rule B9)
	isLateReader  bool          // whether this replica has waited too long for the peer, since lateSince
	lateSince     time.Duration

	// The grant that the peer has given to this replica.
	receivedValidUntil time.Duration
	reportedDeps       Dependencies // the instances that the grant has reported
}

// readerWait describes the local readers that a round may have to wait for.
type readerWait struct {
	grantEnds  []time.Duration // by column: the latest end of a grant that a vote has named; nil if there is none
	hasStarted bool            // whether the round has a quorum and has had to wait, since startedAt
	startedAt  time.Duration
	reader     ReplicaID // the reader that it has waited for last
}

// renewGrants requests new grants if this replica is a local reader (rule B1), and reports the local readers that are
// late (rule B9).
func (r *Replica) renewGrants() {
	g, interval := &r.grants, r.timing.GrantRenewalInterval()
	if len(g.ranges) == 0 || r.now < g.nextRenewalAt {
		return
	}
	g.nextRenewalAt = r.now + interval
	if len(g.ranges.footprintOf(r.column)) > 0 {
		if g.bootID == 0 {
			g.bootID = r.rand.Uint64() | 1
		}
		r.broadcast(0, GrantRequest{Epoch: r.members.Epoch, BootID: g.bootID, SentAt: r.now})
	}
	for column := range r.peers {
		p := &r.peers[column].grants
		if !p.isLateReader {
			continue
		}
		r.send(column, Probe{Epoch: r.members.Epoch, SentAt: r.now, Ordered: true})
		if r.now-p.lateSince >= interval {
			p.withheldUntil = r.now + r.timing.ReadGrant
			r.broadcast(columnSet(0).with(column), LateReader{Epoch: r.members.Epoch, Reader: r.members.Voters[column]})
		}
	}
}

// onGrantRequest gives a grant, which reports all that this replica has voted for so far (rule B2).
func (r *Replica) onGrantRequest(from int, m GrantRequest) bool {
	footprint := r.grants.ranges.footprintOf(from)
	if m.Epoch != r.members.Epoch || len(footprint) == 0 {
		return false
	}
	if p := &r.peers[from].grants; r.now >= p.withheldUntil && r.isHealthy(from) {
		p.givenUntil = r.now + r.timing.ReadGrant
		r.send(from, Grant{Epoch: m.Epoch, BootID: m.BootID, RequestedAt: m.SentAt, Deps: r.Conflicts(footprint)})
	}
	return true
}

// onGrant counts a grant from the time of its request, and for less than its duration (rule B5).
func (r *Replica) onGrant(from int, m Grant) bool {
	if m.Epoch != r.members.Epoch || !r.hasAllColumns(m.Deps) || slices.Max(m.Deps) > peerSlotOrBallotMax {
		return false
	}
	if m.BootID != r.grants.bootID || m.BootID == 0 {
		return true // the request is from before a restart, and its time from another clock (rule B7)
	}
	if m.RequestedAt > r.now {
		return false
	}
	r.learnSlots(m.Deps) // so that we fetch or recover instances that reads wait for
	p := &r.peers[from].grants
	if until := m.RequestedAt + r.timing.ReadGrant*100/(100+clockDriftPercent); until > p.receivedValidUntil {
		p.receivedValidUntil, p.reportedDeps = until, m.Deps
	}
	return true
}

func (r *Replica) onLateReader(m LateReader) bool {
	column, votes := r.members.Column(m.Reader)
	if m.Epoch != r.members.Epoch || !votes {
		return false
	}
	r.peers[column].grants.withheldUntil = r.now + r.timing.ReadGrant
	return true
}

// assumeGrantsWereGiven makes a restarted replica behave as if it had just given a grant to every local reader (rule
// B7).
func (r *Replica) assumeGrantsWereGiven() {
	for column := range r.peers {
		r.peers[column].grants.givenUntil = r.now + r.timing.ReadGrant
	}
}

// HasGrants reports whether this replica is a local reader with enough grants to serve reads by itself (rule B5).
func (r *Replica) HasGrants(now time.Duration) bool {
	valid := 0
	for column := range r.peers {
		if now < r.peers[column].grants.receivedValidUntil {
			valid++
		}
	}
	isReader := func(l localRange) bool { return l.readers.has(r.column) }
	return valid >= r.members.F && slices.ContainsFunc(r.grants.ranges, isReader)
}

// ReadsLocally reports whether Read would return the read point of this footprint without asking other replicas.
func (r *Replica) ReadsLocally(now time.Duration, footprint Footprint) bool {
	return r.grants.ranges.coveringReaders(footprint).has(r.column) && r.HasGrants(now)
}

// localReadPoint returns a vector that covers every interfering command that any replica has committed by now (rule
// B6). It returns nil if this replica cannot know that.
func (r *Replica) localReadPoint(footprint Footprint) Dependencies {
	if !r.ReadsLocally(r.now, footprint) {
		return nil
	}
	deps := r.Conflicts(footprint)
	for column := range r.peers {
		if p := &r.peers[column].grants; r.now < p.receivedValidUntil {
			deps.Raise(p.reportedDeps)
		}
	}
	return deps
}

// runningGrants returns the grants that a vote for the current value of an instance must name (rule B3).
func (r *Replica) runningGrants(in *instance) (running []RunningGrant) {
	if len(r.grants.ranges) == 0 || in.noOp {
		return nil
	}
	readers := r.grants.ranges.affectedReaders(in.command.Footprint)
	for column, id := range r.members.Voters {
		if left := r.peers[column].grants.givenUntil - r.now; left > 0 && readers.has(column) && column != r.column {
			running = append(running, RunningGrant{Reader: id, TimeLeft: left})
		}
	}
	return running
}

// validGrants reports whether the grants in a vote can exist.
func (r *Replica) validGrants(running []RunningGrant) bool {
	return !slices.ContainsFunc(running, func(g RunningGrant) bool {
		_, votes := r.members.Column(g.Reader)
		return !votes || g.TimeLeft > r.timing.ReadGrant
	})
}

// noteGrantsOfVote adds the grants that a vote names to its round.
func (r *Replica) noteGrantsOfVote(o *round, running []RunningGrant) {
	w := &o.readerWait
	if w.hasStarted {
		return // the first quorum is enough, and a later vote may name a grant that has been renewed since
	}
	for _, g := range running {
		if w.grantEnds == nil {
			w.grantEnds = make([]time.Duration, r.members.N())
		}
		column, _ := r.members.Column(g.Reader)
		w.grantEnds[column] = max(w.grantEnds[column], r.now+g.TimeLeft)
	}
}

// missingReaders returns the local readers that may still use a grant, and have not shown that they know the command.
func (r *Replica) missingReaders(in *instance) (missing columnSet) {
	for column, end := range in.round.readerWait.grantEnds {
		if r.now < end && column != r.column && !in.knownBy.has(column) {
			missing = missing.with(column)
		}
	}
	return missing
}

// awaitsReaders reports whether a round that has its quorum must not commit yet (rule B4). The round then simply
// continues, as if its last vote were still in transit, and a higher ballot ends it as usual.
func (r *Replica) awaitsReaders(in *instance) bool {
	missing := r.missingReaders(in)
	if missing == 0 {
		return false
	}
	w := &in.round.readerWait
	if !w.hasStarted {
		w.hasStarted, w.startedAt = true, r.now
		r.stats.ReaderWaits++
		r.grants.awaitingReaders = append(r.grants.awaitingReaders, in)
	}
	for column := range r.peers {
		if !missing.has(column) {
			continue
		}
		w.reader = r.members.Voters[column]
		if p := &r.peers[column].grants; !p.isLateReader && r.now-w.startedAt >= r.timing.ReadGrant/2 {
			p.isLateReader, p.lateSince = true, r.now
		}
	}
	return true
}

// isWaitingForReaders reports whether an instance has a quorum in its current round, and has had to wait.
func (in *instance) isWaitingForReaders() bool {
	return in.round != nil && in.round.readerWait.hasStarted
}

// resumeAfterReaders commits an instance if it has only been waiting for local readers, and need not any longer.
func (r *Replica) resumeAfterReaders(in *instance) {
	switch {
	case !in.isWaitingForReaders():
	case in.round.stage == preAccepting:
		r.concludePreAccept(in)
	default:
		r.concludeAccept(in)
	}
}

// expireReaderWaits commits the instances that wait for local readers whose grants have ended.
func (r *Replica) expireReaderWaits() {
	for _, in := range r.grants.awaitingReaders {
		r.resumeAfterReaders(in)
	}
	r.grants.awaitingReaders = slices.DeleteFunc(r.grants.awaitingReaders, func(in *instance) bool {
		return !in.isWaitingForReaders()
	})
}

// noteLateReaderCaughtUp lets a local reader that has delayed writes get grants again. Its timely reply to an ordered
// probe shows that it has worked off its queue (rule B9).
func (r *Replica) noteLateReaderCaughtUp(column int, sentAt time.Duration) {
	if p := &r.peers[column].grants; sentAt >= p.lateSince && r.now-sentAt < r.timing.ReadGrant/2 {
		p.isLateReader = false
	}
}
