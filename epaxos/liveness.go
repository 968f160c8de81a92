package epaxos

import (
	"slices"
	"time"
)

// Liveness (docs/protocol.md, L). Requests are sent again, missed decisions are fetched, and instances are recovered if
// they stay undecided or unknown. This must include instances that no command depends on, because they would block the
// executed prefix of their column forever.

// fetchInstancesMax is the number of instances that are fetched from a column at a time.
const fetchInstancesMax = 512

// tryRecoverInstancesMax is the number of instances in one TryRecover. It limits the memory that a message can use up,
// since the receiver remembers all of the instances.
const tryRecoverInstancesMax = 64

// timeoutQueue is a queue of instances, ordered by the time of their next check.
type timeoutQueue struct {
	entries []timeoutEntry
	head    int
}

type timeoutEntry struct {
	deadline time.Duration
	in       *instance
}

func (q *timeoutQueue) push(at time.Duration, in *instance) {
	if q.head > len(q.entries)/2 && q.head > 1024 {
		q.entries = slices.Delete(q.entries, 0, q.head) // clears the end, which would keep commands in memory
		q.head = 0
	}
	q.entries = append(q.entries, timeoutEntry{at, in})
}

func (q *timeoutQueue) pop(now time.Duration) *instance {
	if q.head == len(q.entries) || q.entries[q.head].deadline > now {
		return nil
	}
	in := q.entries[q.head].in
	q.entries[q.head] = timeoutEntry{}
	q.head++
	return in
}

// scheduleTimeout makes Tick check an instance every Timing.Resend until it is committed.
func (r *Replica) scheduleTimeout(in *instance) {
	if !in.hasTimeout && in.phase != Committed {
		in.hasTimeout = true
		r.timeouts.push(r.now+r.timing.Resend, in)
	}
}

// trackInstance creates an instance that is known to other replicas, so that it is fetched or recovered.
func (r *Replica) trackInstance(id InstanceID) {
	if in := r.getOrCreateIfValid(id); in != nil {
		r.scheduleTimeout(in)
	}
}

func (r *Replica) handleTimeouts() {
	for in := r.timeouts.pop(r.now); in != nil; in = r.timeouts.pop(r.now) {
		if in.phase == Committed {
			in.hasTimeout = false
			continue
		}
		r.handleTimeout(in)
		r.timeouts.push(r.now+r.timing.Resend, in)
	}
	r.fillGaps()
}

// handleTimeout drives an instance that is not committed. Depending on what is due, it sends requests again, fetches
// the decision or starts a recovery.
func (r *Replica) handleTimeout(in *instance) {
	if in.round != nil {
		if r.now-in.round.sentAt >= r.timing.Resend {
			r.resend(in)
		}
		return
	}
	if r.now-in.progressAt >= r.timing.Fetch && r.now-in.fetchedAt >= r.timing.Fetch {
		in.fetchedAt = r.now
		r.fetchFromAny(in.id, in.column)
	}
	r.considerRecovery(in)
}

// resend repeats the requests of a round to the voters that have not responded.
func (r *Replica) resend(in *instance) {
	round := in.round
	round.sentAt = r.now
	switch round.stage {
	case preAccepting:
		r.broadcast(round.votes, PreAccept{
			ID: in.id, Command: in.command, Initial: in.initialDeps, Senders: r.senders(in.proposals),
		})
	case accepting:
		r.broadcast(round.votes, Accept{ID: in.id, Ballot: round.ballot, Value: round.value, Deps: round.deps})
	case recovering:
		r.broadcast(round.votes, Recover{ID: in.id, Ballot: round.ballot})
	case validating:
		// All members of the quorum must respond. If one of them has crashed, we start again with a different quorum.
		if r.now-round.startedAt >= 4*r.timing.Resend+transferTime(round.value.Command) {
			r.startRecovery(in)
			return
		}
		r.sendTo(round.quorum&^round.votes, Validate{
			ID: in.id, Ballot: round.ballot, Command: round.value.Command, Initial: round.deps,
		})
		r.broadcast(round.recoverResponders(), Recover{ID: in.id, Ballot: round.ballot})
	case awaitingConflicts:
		r.broadcast(0, Waiting{ID: in.id, InitialVotes: round.initialVotes})
		r.broadcast(round.recoverResponders(), Recover{ID: in.id, Ballot: round.ballot})
	}
}

// recoverResponders returns the voters that have responded to Recover, including those outside the quorum.
func (o *round) recoverResponders() columnSet {
	var set columnSet
	for column, reply := range o.replies {
		if reply != nil {
			set = set.with(column)
		}
	}
	return set
}

// considerRecovery starts a recovery if it is this replica's turn. To avoid competing recoveries, the other replicas
// wait longer and send TryRecover to the first in line.
func (r *Replica) considerRecovery(in *instance) {
	if in.round != nil || in.phase == Committed || r.now < in.backOffUntil {
		return
	}
	leader := &r.peers[in.column]
	rank, first := r.recoveryRank(in.column)
	since, delay := in.progressAt, time.Duration(rank)*r.timing.Stagger
	switch {
	case !in.promised.IsZero() && in.promised.Replica != r.id:
		delay += 2*r.timing.Stagger + transferTime(in.command) // another replica already recovers it
	case in.column == r.column: // no delay: this replica must not continue at ballot 0 (rule S4)
	case !leader.down && transferTime(in.command) > 0: // the leader may still be sending the command
		delay += r.timing.Recover + transferTime(in.command)
	case leader.suspected && rank == 0:
		since = 0
	case leader.suspected:
		since = max(since, leader.suspectedSince)
	default:
		delay += r.timing.Recover
	}
	if r.now-since >= delay {
		r.startRecovery(in)
		return
	}
	if leader.suspected && rank > 0 && r.now-in.tryRecoverAt >= r.timing.Stagger {
		in.tryRecoverAt = r.now
		r.toTryRecover[first] = append(r.toTryRecover[first], in.id)
	}
}

// recoveryRank returns the position of this replica among those that are allowed to recover the instances of a leader,
// and the column of the first one. They are ordered by column, starting after the leader and skipping suspected
// replicas. For its own instances, a replica comes first.
func (r *Replica) recoveryRank(leader int) (rank, first int) {
	first = -1
	for i := range r.peers {
		column := (leader + i) % len(r.peers)
		if r.peers[column].suspected || column == leader && column != r.column {
			continue
		}
		if first < 0 {
			first = column
		}
		if column == r.column {
			return rank, first
		}
		rank++
	}
	return rank, first
}

// recoveryBackOff returns how long this replica waits before it tries to recover an instance again after it was
// refused.
func (r *Replica) recoveryBackOff() time.Duration {
	return r.timing.Stagger + time.Duration(r.rand.Int64N(int64(r.timing.Stagger)+1))
}

// Suspect records that a voter seems to have crashed, or that it responds again. A wrong suspicion leads to additional
// work, but never violates safety.
func (r *Replica) Suspect(now time.Duration, id ReplicaID, suspected bool) {
	r.advanceClock(now)
	column, votes := r.members.Column(id)
	if !votes || column == r.column {
		return
	}
	r.peers[column].down = suspected
	r.updateSuspicion(column)
}

// updateSuspicion suspects a peer while it is down or silent, and recovers its instances.
func (r *Replica) updateSuspicion(column int) {
	p := &r.peers[column]
	suspected := p.down || p.probes.silent
	if p.suspected == suspected {
		return
	}
	p.suspected, p.suspectedSince = suspected, r.now
	if !suspected {
		return
	}
	for slot := r.decidedPrefix[column] + 1; slot <= r.highestSlots[column]; slot++ {
		if in := r.instances.at(column, slot); in != nil {
			r.considerRecovery(in)
		}
		if slot-r.decidedPrefix[column] >= 4*fetchInstancesMax {
			break
		}
	}
	r.flushRequests()
}

// ReportBlockers reports the unknown or undecided instances that committed commands are waiting for. They are fetched
// or recovered first.
func (r *Replica) ReportBlockers(now time.Duration, ids []InstanceID) {
	r.advanceClock(now)
	for _, id := range ids {
		in := r.getOrCreateIfValid(id)
		if in == nil || in.phase == Committed {
			continue
		}
		r.scheduleTimeout(in)
		if in.round == nil {
			r.handleTimeout(in)
		}
	}
	r.flushRequests()
}

// ExecutedDurably reports up to which slot each column has been executed and saved, including the time before a
// restart.
func (r *Replica) ExecutedDurably(prefix Dependencies) {
	r.executedDurably.Raise(prefix)
	r.appliedPrefix.Raise(prefix)
	r.raiseWatermarks()
}

// highestReportedSlot returns the highest slot of a column that this replica or an unsuspected peer has seen.
func (r *Replica) highestReportedSlot(column int) Slot {
	highest := r.highestSlots[column]
	for i := range r.peers {
		if !r.peers[i].suspected {
			highest = max(highest, r.peers[i].highestSlots[column])
		}
	}
	return highest
}

// fillGaps fetches the instances that are missing between the committed prefix of a column and its highest slot.
func (r *Replica) fillGaps() {
	for column := range r.peers {
		p := &r.peers[column]
		first, highest := r.decidedPrefix[column]+1, r.highestReportedSlot(column)
		if first > highest {
			continue
		}
		if p.stuckSlot != first {
			p.stuckSlot, p.stuckSince = first, r.now
		}
		behind := highest - r.decidedPrefix[column]
		fetching := p.fetchedUpTo >= first && r.now-p.fetchedAt < r.timing.Resend
		stuck := r.now-p.stuckSince >= r.timing.Fetch
		catchingUp := p.fetchedUpTo != 0 && first > p.fetchedUpTo && behind > fetchInstancesMax
		if fetching || !stuck && !catchingUp {
			continue
		}
		r.fetchColumn(column, first, min(highest, first+fetchInstancesMax-1))
	}
}

func (r *Replica) fetchColumn(column int, first, last Slot) {
	p := &r.peers[column]
	p.fetchedUpTo, p.fetchedAt = last, r.now
	orphaned := r.now-p.stuckSince >= r.timing.Recover || p.suspected || column == r.column
	from := r.fetchSource(column, last)
	for slot := first; slot <= last; slot++ {
		id := r.members.ID(column, slot)
		in := r.instances.at(column, slot)
		if in != nil && in.phase == Committed {
			continue
		}
		if from >= 0 {
			r.queueFetch(from, id)
		}
		if in == nil && orphaned && slot <= r.highestSlots[column] {
			r.trackInstance(id)
			r.instances.at(column, slot).progressAt = p.stuckSince
		}
	}
}

// fetchSource returns a voter that probably has the decisions of a column. This is the leader, a voter that has already
// executed them, or any voter that is not suspected. It returns -1 if there is none.
func (r *Replica) fetchSource(column int, slot Slot) int {
	if column != r.column && !r.peers[column].suspected {
		return column
	}
	alive := -1
	start := r.rand.IntN(len(r.peers))
	for i := range r.peers {
		other := (start + i) % len(r.peers)
		if other == r.column || r.peers[other].suspected {
			continue
		}
		if r.peers[other].executed.Covers(column, slot) {
			return other
		}
		alive = other
	}
	return alive
}

func (r *Replica) fetchFromAny(id InstanceID, column int) {
	if from := r.fetchSource(column, id.Slot); from >= 0 {
		r.queueFetch(from, id)
	}
}

// queueFetch adds an instance to the Fetch that is sent at the end of this input.
func (r *Replica) queueFetch(from int, id InstanceID) {
	r.stats.Fetched++
	r.toFetch[from] = append(r.toFetch[from], id)
}

func (r *Replica) flushRequests() {
	for column := range r.peers {
		for ids := r.toFetch[column]; len(ids) > 0; ids = ids[min(fetchInstancesMax, len(ids)):] {
			r.send(column, Fetch{IDs: ids[:min(fetchInstancesMax, len(ids))]})
		}
		for ids := r.toTryRecover[column]; len(ids) > 0; ids = ids[min(tryRecoverInstancesMax, len(ids)):] {
			r.send(column, TryRecover{IDs: ids[:min(tryRecoverInstancesMax, len(ids))]})
		}
		r.toFetch[column], r.toTryRecover[column] = nil, nil
	}
}
