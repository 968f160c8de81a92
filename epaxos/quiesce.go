package epaxos

import (
	"math"
	"slices"
	"time"
)

// A global command waits for all commands in flight, and all later ones wait for it. So under heavy load, its leader
// first quiesces the voters (docs/protocol.md, rule L17). This only delays proposals, so safety does not depend on it.

// quiescenceState tracks the pause of heavy load before a global command. The flags that stop proposals are in
// admission.
type quiescenceState struct {
	heavyUntil  time.Duration // until when a global command needs quiescence
	burstsUntil time.Duration // until when that needs FinalStage, see ExpectBursts
	announced   Dependencies  // the highest announced slot of each column

	// As the leader of a global command, while admission.awaitsQuiescence is set:
	stage            QuiesceStage
	stageDueAt       time.Duration // when FinalStage must end, or BacklogStage may
	quiesced         columnSet
	beganAt          time.Duration
	repeatAt         time.Duration
	noQuorumAt       time.Duration // the last time at which quiesced was not enough
	deadline         time.Duration
	retainedBytesMax int
	firstSlots       Dependencies // see waitsForCommits
	isUrgent         bool         // whether a Reconfigure or the command of a user has been queued

	// As a voter, while admission.quiescing is set:
	backlog       Dependencies     // what was known when the quiescence began
	backlogEndsAt time.Duration    // until when new instances join backlog
	requesters    columnSet        // the voters that wait for a reply
	requests      []quiesceRequest // the last one of each voter
	endsAt        time.Duration
}

// quiesceRequest is the stage that a voter has requested. It expires, because a leader may fail or give up.
type quiesceRequest struct {
	stage     QuiesceStage
	expiresAt time.Duration
}

// quiescenceGrowthFactor times Limits.InFlightBytes is by how much the retained commands may grow while a
// Reconfigure waits for quiescence. It may be the renewal that frees them (rule M16).
const quiescenceGrowthFactor = 8

// quiescenceWaitFactor times Timing.Recover is how long a global command waits for the long scans at its leader, or
// for the commits of its backlog.
const quiescenceWaitFactor = 15

// IsGlobal reports whether a command belongs to the service and interferes with everything.
func (f Footprint) IsGlobal() bool { return f.IsControl() && f[0].Mode == Everything }

// Quiescing reports whether a global command waits until this replica has executed its backlog (rule L17).
func (r *Replica) Quiescing() bool { return r.admission.quiescing }

// HoldsLargeCommands reports whether a quiescence keeps the commands above Limits.ReserveBytes in the queue.
func (r *Replica) HoldsLargeCommands() bool {
	a := &r.admission
	return a.quiescing && (a.pendingGlobal != nil || !a.longScans.areRunning() && a.quiesceStage != ScanStage)
}

// ExpectsGlobalCommand reports whether a global command is pending, or its quiescence is in FinalStage.
func (r *Replica) ExpectsGlobalCommand() bool {
	a := &r.admission
	return r.HoldsLargeCommands() && (a.pendingGlobal != nil || a.quiesceStage == FinalStage)
}

// ExpectBursts makes the global commands of the next two Timing.Recover wait for a quiescence with a FinalStage, under
// any load.
func (r *Replica) ExpectBursts(now time.Duration) {
	r.advanceClock(now)
	r.noteHeavyLoad()
	r.quiescence.burstsUntil = r.quiescence.heavyUntil
}

func (r *Replica) noteHeavyLoad() { r.quiescence.heavyUntil = r.now + 2*r.timing.Recover }

// noteGlobalCommand keeps this replica quiescent until it has executed a global command. The dependencies of that
// command may still come to depend on what we propose. The other voters resume after it, so their replies no longer
// count. A second global command does not extend the wait, or a series of them would keep heavy users out.
func (r *Replica) noteGlobalCommand(in *instance) {
	a, q := &r.admission, &r.quiescence
	if q.quiesced = 0; q.stage == FinalStage {
		q.stage = BacklogStage
	}
	if a.pendingGlobal == nil {
		a.pendingGlobal, a.quiescing = in, true
	}
}

// quiesceIfHeavy keeps global commands in the queue until the voters are quiesced, if the load has been heavy.
// c is a new one.
func (r *Replica) quiesceIfHeavy(c *Command) {
	a, q := &r.admission, &r.quiescence
	if !a.awaitsQuiescence { // a light load also sets the times, because the command may wait in the next epoch
		a.awaitsQuiescence = r.now < q.heavyUntil || a.longScansArePossible()
		q.beganAt, q.deadline, q.retainedBytesMax = r.now, r.now+r.timing.Recover, math.MaxInt
		q.isUrgent = false
		r.enterQuiesceStage(BacklogStage, r.now)
	}
	q.isUrgent = q.isUrgent || c.Footprint.EndsEpoch() || c.Requests[0].User != ""
	if c.Footprint.EndsEpoch() {
		q.retainedBytesMax = min(q.retainedBytesMax, r.retainedBytes+quiescenceGrowthFactor*a.limits.InFlightBytes)
	}
}

// enterQuiesceStage makes the leader ask all voters again at its next tick.
func (r *Replica) enterQuiesceStage(stage QuiesceStage, dueAt time.Duration) {
	q := &r.quiescence
	q.stage, q.stageDueAt, q.quiesced, q.repeatAt, q.noQuorumAt = stage, dueAt, 0, r.now, r.now
}

func (r *Replica) onQuiesce(from int, m Quiesce) bool {
	switch {
	case m.Epoch != r.members.Epoch || m.Stage > ScanStage:
		return false
	case m.IsReply:
		r.noteQuiesced(from, m.Stage)
	default:
		r.quiesceFor(from, m.Stage)
	}
	return true
}

// noteQuiesced counts the reply of a voter, unless it holds back less than the current stage.
func (r *Replica) noteQuiesced(voter int, stage QuiesceStage) {
	if q := &r.quiescence; !q.stage.isStricterThan(stage) {
		q.quiesced = q.quiesced.with(voter)
	}
}

// quiesceFor begins or extends the quiescence of this replica. A stricter stage begins it again.
func (r *Replica) quiesceFor(requester int, stage QuiesceStage) {
	a, q := &r.admission, &r.quiescence
	r.endQuiescenceIfDue()
	r.leadBatch() // the commands of this turn belong to the backlog
	if !a.quiescing {
		q.requesters = 0
		clear(q.requests)
	}
	if !a.quiescing || stage.isStricterThan(a.quiesceStage) {
		q.backlog = r.highestSlots.Clone()
		q.backlog.Raise(q.announced)
		if q.backlogEndsAt = r.now; a.longScansArePossible() {
			q.backlogEndsAt += r.timing.Resend / 3 // a scan may be on its way from a voter that was not quiescing yet
		}
	}
	q.requesters, q.endsAt = q.requesters.with(requester), r.now+r.timing.Resend
	q.requests[requester] = quiesceRequest{stage, q.endsAt}
	a.quiescing, a.quiesceStage = true, stage
	for _, other := range q.requests {
		if r.now < other.expiresAt && other.stage.isStricterThan(a.quiesceStage) {
			a.quiesceStage = other.stage
		}
	}
}

func (r *Replica) endQuiescenceIfDue() {
	a := &r.admission
	isDue := a.quiescing && r.now >= r.quiescence.endsAt
	if in := a.pendingGlobal; in != nil {
		isDue = in.executed || in.id.Slot <= r.appliedPrefix[in.column]
	}
	if isDue {
		a.quiescing, a.pendingGlobal, a.longScanners = false, nil, nil
		r.quiescence.repeatAt = r.now // if a global command of this replica waits, it needs new replies
		r.admitFromQueue()
	}
}

// tickQuiescence sends the requests and replies that are due, and proposes the commands that need not wait any longer.
func (r *Replica) tickQuiescence() {
	a, q := &r.admission, &r.quiescence
	if a.awaitsQuiescence && r.now >= q.repeatAt && (!a.paused || r.now < q.deadline) {
		q.repeatAt = r.now + r.timing.Resend/3
		r.broadcast(0, Quiesce{Epoch: r.members.Epoch, Stage: q.stage})
		r.quiesceFor(r.column, q.stage)
	}
	switch r.endQuiescenceIfDue(); {
	case !a.quiescing || a.pendingGlobal != nil:
	case a.longScans.areRunning():
		q.backlogEndsAt = r.now + r.timing.Resend/3 // other users may begin scans meanwhile
	case r.now < q.backlogEndsAt:
		q.backlog.Raise(r.highestSlots)
	case !a.exceedsReserve() && r.appliedPrefix.CoversAll(q.backlog):
		r.broadcast(^q.requesters, Quiesce{Epoch: r.members.Epoch, IsReply: true, Stage: a.quiesceStage})
		q.requesters = 0
		r.noteQuiesced(r.column, a.quiesceStage)
	}
	if !a.awaitsQuiescence || a.paused { // if the wait ended during a pause, a later command would begin a new one
		return
	}
	if r.retainedBytes > q.retainedBytesMax || r.advanceQuiesceStage() {
		a.awaitsQuiescence = false
		r.admitFromQueue()
	}
}

// restartQuiesceDeadline gives the voters time for work that they have not had so far.
func (r *Replica) restartQuiesceDeadline() {
	q := &r.quiescence
	q.deadline = min(r.now+r.timing.Recover, q.beganAt+quiescenceWaitFactor*r.timing.Recover)
}

// waitsForCommits reports whether an instance from the first Timing.Resend of the quiescence is still uncommitted after
// that time. A suspected leader does not count, because it may take a dependent command to start the recovery.
func (r *Replica) waitsForCommits() bool {
	q := &r.quiescence
	if r.now < q.beganAt+r.timing.Resend {
		q.firstSlots = r.highestSlots.Clone()
		q.firstSlots.Raise(q.announced)
		return false
	}
	for column, slot := range q.firstSlots {
		if slot > r.decidedPrefix[column] && !r.peers[column].suspected {
			return true
		}
	}
	return false
}

// advanceQuiesceStage changes the stage of the leader if that is due, and reports whether the last one has ended.
func (r *Replica) advanceQuiesceStage() (hasEnded bool) {
	a, q := &r.admission, &r.quiescence
	if a.longScans.areRunning() { // the command could not be executed before their end anyway
		q.quiesced = 0
		r.restartQuiesceDeadline()
	}
	if !q.isUrgent && r.waitsForCommits() { // these can take long on a narrow link
		r.restartQuiesceDeadline()
	}
	// A scan may be long at one voter only, see longScanReport.
	hasPressure := slices.ContainsFunc(r.members.Voters, func(id ReplicaID) bool { return r.Pressure(id) != 0 })
	voterMayScan := len(a.scansAtPeers) > 0 || a.longScansArePossible() && hasPressure
	hasQuorum := q.quiesced.count() >= r.members.SlowQuorum() && !voterMayScan
	if !hasQuorum {
		q.noQuorumAt = r.now
	}
	allReplied := r.outstandingVoters(q.quiesced) == 0
	needsFinalStage := len(a.longScans.Possible) > 0 || r.now < q.burstsUntil
	// The voters beyond a quorum may stay behind for good.
	backlogHasEnded := r.now >= q.stageDueAt && (allReplied || r.now >= q.noQuorumAt+r.timing.Resend)
	// The second half of the growth is for the final stage.
	isOverdue := r.now >= q.deadline ||
		needsFinalStage && r.retainedBytes > q.retainedBytesMax-quiescenceGrowthFactor/2*a.limits.InFlightBytes
	switch {
	case r.now >= q.deadline+r.timing.Resend: // other global commands may keep interrupting the final stage
		return true
	case a.longScans.areRunning() && r.now < q.deadline:
		if q.stage != ScanStage {
			r.enterQuiesceStage(ScanStage, r.now)
		}
	case q.stage == ScanStage:
		r.enterQuiesceStage(BacklogStage, r.now)
	case q.stage == BacklogStage && (backlogHasEnded || isOverdue):
		if !needsFinalStage {
			return true
		}
		r.enterQuiesceStage(FinalStage, r.now+r.timing.Resend)
	case q.stage == FinalStage && (allReplied || r.now >= q.stageDueAt):
		if allReplied || hasQuorum || isOverdue {
			return true
		}
		r.enterQuiesceStage(BacklogStage, r.now+r.timing.Resend) // the scans that have waited need some time
	}
	return false
}
