package paxos

import (
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// basicPaxos implements Basic Paxos, in which every replica can propose.
type basicPaxos struct {
	replicatedLog
	attempt        attempt
	backoffUntil   time.Duration // do not begin an attempt earlier
	rejectionCount int           // consecutive attempts that were rejected
}

// attempt is the proposal of this replica. There can only be one at a time.
type attempt struct {
	phase        int // 1 or 2; 0 if there is no attempt
	slot         *slot
	ballot       Ballot
	replies      columnSet
	highestRound Round // highest round of the votes reported
	entry        Entry // the value of that vote, or our own commands
	sentAt       time.Duration
}

// backoffDoublingsMax limits the exponential backoff after rejected attempts.
const backoffDoublingsMax = 5

// attemptCommandsMax is the maximum number of commands in one attempt. It is high because there is only one attempt at
// a time.
const attemptCommandsMax = 1024

func newBasicPaxos(config Config) *basicPaxos {
	return &basicPaxos{replicatedLog: newReplicatedLog(config)}
}

func (p *basicPaxos) Restore(r Record) { p.restore(r) }

func (p *basicPaxos) Restored(now time.Duration) {
	p.advanceClock(now)
	p.execute()
}

func (p *basicPaxos) Suspect(now time.Duration, id epaxos.ReplicaID, suspected bool) {
	p.advanceClock(now)
	if column, votes := p.config.Membership.Column(id); votes {
		p.suspected[column] = suspected
	}
}

// IsLeader returns false, because Basic Paxos has no leader.
func (p *basicPaxos) IsLeader() bool { return false }

func (p *basicPaxos) Ready() Ready {
	p.packBatch()
	p.beginAttempt()
	return p.takeReady()
}

func (p *basicPaxos) Tick(now time.Duration) {
	p.advanceClock(now)
	p.beginAttempt()
	if a := &p.attempt; a.phase > 0 && p.now-a.sentAt >= p.config.Timing.Resend {
		a.sentAt = p.now
		p.broadcastPhase()
	}
	p.gossip(Heartbeat{})
	p.catchUp()
}

func (p *basicPaxos) Step(now time.Duration, e Envelope) {
	p.advanceClock(now)
	from, votes := p.config.Membership.Column(e.From)
	if !votes || from == p.column {
		return
	}
	switch m := e.Message.(type) {
	case Prepare:
		p.onPrepare(from, m)
	case Promise:
		p.onPromise(from, m)
	case Accept:
		p.onAccept(from, m)
	case Accepted:
		p.onAccepted(from, m)
	case Refusal:
		p.onRefusal(m)
	case Decide:
		p.onDecide(from, m)
		p.restartIfDecided()
	case Fetch:
		p.onFetch(from, m)
	case Heartbeat:
		p.recordProgress(from, m.Decided)
	}
}

// beginAttempt proposes all of our commands for the first slot that has not been decided yet, as far as we know.
func (p *basicPaxos) beginAttempt() {
	if p.attempt.phase > 0 || p.now < p.backoffUntil {
		return
	}
	own := p.unfinished()
	if len(own) == 0 {
		return
	}
	a := &p.attempt
	s := p.slot(p.decidedUpTo + 1)
	*a = attempt{phase: 1, slot: s, ballot: Ballot{Number: s.promised.Number + 1, Replica: p.config.ID}, sentAt: p.now}
	for _, c := range own[:min(len(own), attemptCommandsMax)] {
		if !c.finished {
			a.entry = append(a.entry, c.value)
		}
	}
	p.stats.Attempts++
	p.promise(s, a.ballot)
	if s.voted {
		a.highestRound, a.entry = s.round, s.entry
	}
	p.broadcastPhase()
	p.countPromise(p.column)
}

// broadcastPhase sends the message of the current phase to all replicas.
func (p *basicPaxos) broadcastPhase() {
	a := &p.attempt
	if a.phase == 1 {
		p.broadcast(Prepare{Ballot: a.ballot, From: a.slot.number, SingleSlot: true})
		return
	}
	p.broadcast(Accept{Round: Round{a.ballot, true}, Slot: a.slot.number, Entry: a.entry})
}

func (p *basicPaxos) promise(s *slot, ballot Ballot) {
	s.promised = ballot
	p.save(Record{
		Slot: s.number, Promised: ballot, Voted: s.voted, Round: s.round, Entry: s.entry, EntryUnchanged: true,
	}, true)
}

func (p *basicPaxos) onPrepare(from int, m Prepare) {
	s := p.slot(m.From)
	switch {
	case s == nil || !m.SingleSlot:
	case s.decided:
		p.send(from, Decide{Slot: s.number, Round: s.round, HasEntry: true, Entry: s.entry})
	case m.Ballot.Less(s.promised):
		p.send(from, Refusal{Slot: s.number, Promised: s.promised})
	default:
		if s.promised != m.Ballot {
			p.promise(s, m.Ballot)
			p.abortIfPreempted(s)
		}
		reply := Promise{Ballot: m.Ballot, From: s.number}
		if s.voted {
			reply.Reports = []Report{{Slot: s.number, Round: s.round, Entry: s.entry}}
		}
		p.send(from, reply)
	}
}

func (p *basicPaxos) onPromise(from int, m Promise) {
	a := &p.attempt
	if a.phase != 1 || m.Ballot != a.ballot || m.From != a.slot.number {
		return
	}
	for _, r := range m.Reports {
		if r.Slot == m.From && a.highestRound.Compare(r.Round) < 0 {
			a.highestRound, a.entry = r.Round, r.Entry
		}
	}
	p.countPromise(from)
}

// countPromise counts a promise. If there are enough of them, phase 2 begins.
func (p *basicPaxos) countPromise(column int) {
	a := &p.attempt
	a.replies.add(column)
	if a.replies.count() < p.config.Quorums.Prepare {
		return
	}
	a.phase = 2
	a.replies = 0
	a.sentAt = p.now
	p.vote(a.slot, Round{a.ballot, true}, a.entry)
	p.broadcastPhase()
	p.countAccepted(p.column)
}

func (p *basicPaxos) onAccept(from int, m Accept) {
	s := p.slot(m.Slot)
	switch {
	case s == nil:
	case s.decided:
		p.send(from, Decide{Slot: s.number, Round: s.round, HasEntry: true, Entry: s.entry})
	case m.Round.Ballot.Less(s.promised):
		p.send(from, Refusal{Slot: s.number, Promised: s.promised})
	default:
		if !s.voted || s.round != m.Round {
			s.promised = m.Round.Ballot
			p.vote(s, m.Round, m.Entry)
			p.abortIfPreempted(s)
		}
		p.send(from, Accepted{Round: m.Round, Slot: s.number})
	}
}

func (p *basicPaxos) onAccepted(from int, m Accepted) {
	a := &p.attempt
	if a.phase == 2 && m.Round == (Round{a.ballot, true}) && m.Slot == a.slot.number {
		p.countAccepted(from)
	}
}

func (p *basicPaxos) countAccepted(column int) {
	a := &p.attempt
	a.replies.add(column)
	if a.replies.count() < p.config.Quorums.Accept {
		return
	}
	round := Round{a.ballot, true}
	s := a.slot
	entry := a.entry
	p.broadcast(Decide{Slot: s.number, Round: round})
	p.attempt, p.rejectionCount = attempt{}, 0
	p.decide(s, entry, false)
	p.beginAttempt()
}

func (p *basicPaxos) onRefusal(m Refusal) {
	a := &p.attempt
	if a.phase == 0 || m.Slot != a.slot.number || !a.ballot.Less(m.Promised) {
		return
	}
	if a.slot.promised.Less(m.Promised) {
		// Promise the same ballot, so that our next ballot is higher.
		p.promise(a.slot, m.Promised)
	}
	p.backOff()
}

// abortIfPreempted ends an attempt in phase 1 if our own acceptor has promised a higher ballot.
func (p *basicPaxos) abortIfPreempted(s *slot) {
	if a := &p.attempt; a.phase == 1 && a.slot == s && a.ballot.Less(s.promised) {
		p.backOff()
	}
}

// backOff waits for a random time, to allow the owner of the higher ballot to finish.
func (p *basicPaxos) backOff() {
	p.stats.Refusals++
	p.attempt = attempt{}
	limit := p.config.Timing.Backoff << min(p.rejectionCount, backoffDoublingsMax)
	p.rejectionCount++
	p.backoffUntil = p.now + time.Duration(p.config.Rand.Int64N(int64(limit)))
}

// restartIfDecided ends an attempt for a slot that has already been decided, and begins the next one. The backoff is
// reset as well, because the competing proposer has finished.
func (p *basicPaxos) restartIfDecided() {
	if a := &p.attempt; a.phase > 0 && a.slot.decided {
		p.attempt = attempt{}
	}
	if p.attempt.phase == 0 {
		if p.rejectionCount > 0 {
			p.rejectionCount, p.backoffUntil = 0, p.now+time.Duration(p.config.Rand.Int64N(int64(p.config.Timing.Backoff)))
		}
		p.beginAttempt()
	}
}
