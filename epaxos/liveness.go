package epaxos

import (
	"slices"
	"time"
)

// This file ensures that replicas make progress (docs/protocol.md, L). Requests are sent again, missed decisions are
// fetched, and instances are recovered if they stay undecided or unknown. This has to include instances that no
// command depends on, because they would block the executed prefix of their column forever.

// fetchMax is the number of instances to be fetched from a column at a time.
const fetchMax = 512

// nominateMax is the number of instances in one TryRecover. It limits the memory that a message can use up, since the
// receiver has to remember all of the instances.
const nominateMax = 64

// fifo is a queue of instances, ordered by the time of their next check.
type fifo struct {
	entries []watchEntry
	head    int
}

type watchEntry struct {
	at time.Duration
	in *instance
}

func (f *fifo) push(at time.Duration, in *instance) {
	if f.head > len(f.entries)/2 && f.head > 1024 {
		f.entries = slices.Delete(f.entries, 0, f.head) // clears the end, which would keep commands in memory
		f.head = 0
	}
	f.entries = append(f.entries, watchEntry{at, in})
}

func (f *fifo) pop(now time.Duration) *instance {
	if f.head == len(f.entries) || f.entries[f.head].at > now {
		return nil
	}
	in := f.entries[f.head].in
	f.entries[f.head] = watchEntry{}
	f.head++
	return in
}

// watchOver ensures that an instance will be checked regularly until it is committed.
func (r *Replica) watchOver(in *instance) {
	if !in.watched && in.phase != Committed {
		in.watched = true
		r.watch.push(r.now+r.timing.Resend, in)
	}
}

// want creates an instance that is known to other replicas, so that it will be fetched or recovered.
func (r *Replica) want(id InstanceID) {
	if in := r.locate(id); in != nil {
		r.watchOver(in)
	}
}

func (r *Replica) lookAtWatched() {
	for in := r.watch.pop(r.now); in != nil; in = r.watch.pop(r.now) {
		if in.phase == Committed {
			in.watched = false
			continue
		}
		r.look(in)
		r.watch.push(r.now+r.timing.Resend, in)
	}
	r.fillGaps()
}

// look is called regularly for an instance that is not committed. It might send requests again, fetch the decision or
// start a recovery.
func (r *Replica) look(in *instance) {
	if in.round != nil {
		if r.now-in.round.sent >= r.timing.Resend {
			r.resend(in)
		}
		return
	}
	if r.now-in.since >= r.timing.Fetch && r.now-in.asked >= r.timing.Fetch {
		in.asked = r.now
		r.askSomeone(in.id, in.column)
	}
	r.considerRecovery(in)
}

// resend repeats the requests of a round to the voters that have not responded.
func (r *Replica) resend(in *instance) {
	round := in.round
	round.sent = r.now
	switch round.stage {
	case preAccepting:
		r.broadcast(round.votes, PreAccept{
			ID: in.id, Command: in.command, Initial: in.initial, Senders: r.senders(in.proposals),
		})
	case accepting:
		r.broadcast(round.votes, Accept{ID: in.id, Ballot: round.ballot, Value: round.value, Deps: round.deps})
	case recovering:
		r.broadcast(round.votes, Recover{ID: in.id, Ballot: round.ballot})
	case validating:
		// All members of the quorum must respond. If one of them has crashed, we need to start again with a different
		// quorum.
		if r.now-round.began >= 4*r.timing.Resend+transit(round.value.Command) {
			r.recover(in)
			return
		}
		r.sendTo(round.quorum&^round.votes, Validate{
			ID: in.id, Ballot: round.ballot, Command: round.value.Command, Initial: round.deps,
		})
		r.broadcast(round.reported(), Recover{ID: in.id, Ballot: round.ballot})
	case awaiting:
		r.broadcast(0, Waiting{ID: in.id, Count: round.equal})
		r.broadcast(round.reported(), Recover{ID: in.id, Ballot: round.ballot})
	}
}

// reported returns the voters that have responded to Recover, including those outside the quorum.
func (o *round) reported() columns {
	var set columns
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
	if in.round != nil || in.phase == Committed || r.now < in.notBefore {
		return
	}
	leader := &r.peers[in.column]
	rank, first := r.rank(in.column)
	since, delay := in.since, time.Duration(rank)*r.timing.Stagger
	switch {
	case !in.promised.IsZero() && in.promised.Replica != r.id:
		delay += 2*r.timing.Stagger + transit(in.command) // another replica already recovers it
	case in.column == r.column: // no delay: this replica must not continue at ballot 0 (rule S4)
	case !leader.down && transit(in.command) > 0: // it may still be sending the command to others
		delay += r.timing.Recover + transit(in.command)
	case leader.suspected && rank == 0:
		since = 0
	case leader.suspected:
		since = max(since, leader.suspectedSince)
	default:
		delay += r.timing.Recover
	}
	if r.now-since >= delay {
		r.recover(in)
		return
	}
	if leader.suspected && rank > 0 && r.now-in.nominated >= r.timing.Stagger {
		in.nominated = r.now
		r.nominate[first] = append(r.nominate[first], in.id)
	}
}

// rank returns the position of this replica among those that are allowed to recover the instances of a leader, and
// the column of the first one. They are ordered by column, starting with the one after the leader and skipping
// suspected replicas.
func (r *Replica) rank(leader int) (rank, first int) {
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

// backOff returns how long this replica should wait before it tries to recover an instance again after it was
// refused.
func (r *Replica) backOff() time.Duration {
	return r.timing.Stagger + time.Duration(r.rand.Int64N(int64(r.timing.Stagger)+1))
}

// Suspect should be called if a voter seems to have crashed, or if it responds again. A wrong suspicion leads to
// additional work, but will never violate safety.
func (r *Replica) Suspect(now time.Duration, id ReplicaID, suspected bool) {
	r.advance(now)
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
	suspected := p.down || p.probing.silent
	if p.suspected == suspected {
		return
	}
	p.suspected, p.suspectedSince = suspected, r.now
	if !suspected {
		return
	}
	for slot := r.decided[column] + 1; slot <= r.tops[column]; slot++ {
		if in := r.instances.at(column, slot); in != nil {
			r.considerRecovery(in)
		}
		if slot-r.decided[column] >= 4*fetchMax {
			break
		}
	}
	r.flushRequests()
}

// ReportBlockers reports the unknown or undecided instances that committed commands are waiting for. They will be fetched or
// recovered first.
func (r *Replica) ReportBlockers(now time.Duration, ids []InstanceID) {
	r.advance(now)
	for _, id := range ids {
		in := r.locate(id)
		if in == nil || in.phase == Committed {
			continue
		}
		r.watchOver(in)
		if in.round == nil {
			r.look(in)
		}
	}
	r.flushRequests()
}

// ExecutedDurably reports up to which slot each column has been executed and saved, including the time before a
// restart.
func (r *Replica) ExecutedDurably(prefix Dependencies) {
	r.executed.Raise(prefix)
	r.passed.Raise(prefix)
	r.raiseWatermarks()
}

// highestSlot returns the highest slot of a column that this replica or an unsuspected peer has seen.
func (r *Replica) highestSlot(column int) Slot {
	top := r.tops[column]
	for i := range r.peers {
		if !r.peers[i].suspected {
			top = max(top, r.peers[i].tops[column])
		}
	}
	return top
}

// fillGaps fetches the instances that are missing between the committed prefix of a column and its highest slot.
func (r *Replica) fillGaps() {
	for column := range r.peers {
		p := &r.peers[column]
		first, top := r.decided[column]+1, r.highestSlot(column)
		if first > top {
			continue
		}
		if p.stuck != first {
			p.stuck, p.stuckSince = first, r.now
		}
		behind := top - r.decided[column]
		answering := p.fetched >= first && r.now-p.fetchedAt < r.timing.Resend
		stuck := r.now-p.stuckSince >= r.timing.Fetch
		catchingUp := p.fetched != 0 && first > p.fetched && behind > fetchMax
		if answering || !stuck && !catchingUp {
			continue
		}
		r.fetchColumn(column, first, min(top, first+fetchMax-1))
	}
}

func (r *Replica) fetchColumn(column int, first, last Slot) {
	p := &r.peers[column]
	p.fetched, p.fetchedAt = last, r.now
	orphaned := r.now-p.stuckSince >= r.timing.Recover || p.suspected || column == r.column
	from := r.source(column, last)
	for slot := first; slot <= last; slot++ {
		id := r.members.ID(column, slot)
		in := r.instances.at(column, slot)
		if in != nil && in.phase == Committed {
			continue
		}
		if from >= 0 {
			r.ask(from, id)
		}
		if in == nil && orphaned && slot <= r.tops[column] {
			r.want(id)
			r.instances.at(column, slot).since = p.stuckSince
		}
	}
}

// source returns a voter that should be able to provide the decisions of a column. This is the leader, a voter that
// has already executed them, or any voter that is not suspected. It returns -1 if there is none.
func (r *Replica) source(column int, slot Slot) int {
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

func (r *Replica) askSomeone(id InstanceID, column int) {
	if from := r.source(column, id.Slot); from >= 0 {
		r.ask(from, id)
	}
}

// ask adds an instance to the Fetch that will be sent at the end of this input.
func (r *Replica) ask(from int, id InstanceID) {
	r.stats.Fetched++
	r.asks[from] = append(r.asks[from], id)
}

func (r *Replica) flushRequests() {
	for column := range r.peers {
		for ids := r.asks[column]; len(ids) > 0; ids = ids[min(fetchMax, len(ids)):] {
			r.send(column, Fetch{IDs: ids[:min(fetchMax, len(ids))]})
		}
		for ids := r.nominate[column]; len(ids) > 0; ids = ids[min(nominateMax, len(ids)):] {
			r.send(column, TryRecover{IDs: ids[:min(nominateMax, len(ids))]})
		}
		r.asks[column], r.nominate[column] = nil, nil
	}
}
