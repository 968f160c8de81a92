package paxos

import (
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// basic implements Basic Paxos, in which every replica can propose.
type basic struct {
	base
	attempt attempt
	after   time.Duration // do not begin an attempt earlier
	tries   int           // consecutive attempts that were rejected
}

// attempt is the proposal of this replica. There can only be one at a time.
type attempt struct {
	phase    int // 1 or 2; 0 if there is no attempt
	slot     *slot
	ballot   Ballot
	promises columns
	highest  Round // of the votes reported
	entry    Entry // the value of that vote, or our own commands
	sent     time.Duration
}

// backoffDoublings limits the exponential backoff after rejected attempts.
const backoffDoublings = 5

// attemptMax is the maximum number of commands in one attempt. It has to be high because there is only one attempt at
// a time.
const attemptMax = 1024

func newBasic(config Config) *basic { return &basic{base: newBase(config)} }

func (p *basic) Restore(r Record) { p.restore(r) }

func (p *basic) Restored(now time.Duration) {
	p.advance(now)
	p.execute()
}

func (p *basic) Suspect(now time.Duration, id epaxos.ReplicaID, suspected bool) {
	p.advance(now)
	if column, votes := p.config.Membership.Column(id); votes {
		p.suspected[column] = suspected
	}
}

// IsLeader returns false, because Basic Paxos has no leader.
func (p *basic) IsLeader() bool { return false }

func (p *basic) Ready() Ready {
	p.pack()
	p.begin()
	return p.take()
}

func (p *basic) Tick(now time.Duration) {
	p.advance(now)
	p.begin()
	if a := &p.attempt; a.phase > 0 && p.now-a.sent >= p.config.Timing.Resend {
		a.sent = p.now
		p.request()
	}
	p.gossip(Heartbeat{})
	p.catchUp()
}

func (p *basic) Step(now time.Duration, e Envelope) {
	p.advance(now)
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
		p.overtaken()
	case Fetch:
		p.onFetch(from, m)
	case Heartbeat:
		p.hear(from, m.Decided)
	}
}

// begin proposes all of our commands for the first slot that has not been decided yet, as far as we know.
func (p *basic) begin() {
	if p.attempt.phase > 0 || p.now < p.after {
		return
	}
	own := p.unfinished()
	if len(own) == 0 {
		return
	}
	a := &p.attempt
	s := p.slot(p.decided + 1)
	*a = attempt{phase: 1, slot: s, ballot: Ballot{Number: s.promised.Number + 1, Replica: p.config.ID}, sent: p.now}
	for _, c := range own[:min(len(own), attemptMax)] {
		if !c.finished {
			a.entry = append(a.entry, c.value)
		}
	}
	p.stats.Attempts++
	p.promise(s, a.ballot)
	if s.voted {
		a.highest, a.entry = s.round, s.entry
	}
	p.request()
	p.promised(p.column)
}

// request sends the message of the current phase to all replicas.
func (p *basic) request() {
	a := &p.attempt
	if a.phase == 1 {
		p.broadcast(Prepare{Ballot: a.ballot, From: a.slot.number, SingleSlot: true})
		return
	}
	p.broadcast(Accept{Round: Round{a.ballot, true}, Slot: a.slot.number, Entry: a.entry})
}

func (p *basic) promise(s *slot, ballot Ballot) {
	s.promised = ballot
	p.save(Record{
		Slot: s.number, Promised: ballot, Voted: s.voted, Round: s.round, Entry: s.entry, EntryUnchanged: true,
	}, true)
}

func (p *basic) onPrepare(from int, m Prepare) {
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
			p.displaced(s)
		}
		reply := Promise{Ballot: m.Ballot, From: s.number}
		if s.voted {
			reply.Reports = []Report{{Slot: s.number, Round: s.round, Entry: s.entry}}
		}
		p.send(from, reply)
	}
}

func (p *basic) onPromise(from int, m Promise) {
	a := &p.attempt
	if a.phase != 1 || m.Ballot != a.ballot || m.From != a.slot.number {
		return
	}
	for _, r := range m.Reports {
		if r.Slot == m.From && a.highest.Compare(r.Round) < 0 {
			a.highest, a.entry = r.Round, r.Entry
		}
	}
	p.promised(from)
}

// promised counts a promise. If there are enough of them, phase 2 begins.
func (p *basic) promised(column int) {
	a := &p.attempt
	a.promises.add(column)
	if a.promises.count() < p.config.Quorums.Prepare {
		return
	}
	a.phase, a.promises, a.sent = 2, 0, p.now
	p.vote(a.slot, Round{a.ballot, true}, a.entry)
	p.request()
	p.accepted(p.column)
}

func (p *basic) onAccept(from int, m Accept) {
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
			p.displaced(s)
		}
		p.send(from, Accepted{Round: m.Round, Slot: s.number})
	}
}

func (p *basic) onAccepted(from int, m Accepted) {
	a := &p.attempt
	if a.phase == 2 && m.Round == (Round{a.ballot, true}) && m.Slot == a.slot.number {
		p.accepted(from)
	}
}

func (p *basic) accepted(column int) {
	a := &p.attempt
	a.promises.add(column)
	if a.promises.count() < p.config.Quorums.Accept {
		return
	}
	round, s, entry := Round{a.ballot, true}, a.slot, a.entry
	p.broadcast(Decide{Slot: s.number, Round: round})
	p.attempt, p.tries = attempt{}, 0
	p.decide(s, entry, false)
	p.begin()
}

func (p *basic) onRefusal(m Refusal) {
	a := &p.attempt
	if a.phase == 0 || m.Slot != a.slot.number || !a.ballot.Less(m.Promised) {
		return
	}
	if a.slot.promised.Less(m.Promised) {
		// Promise the same ballot, to ensure that our next ballot will be higher.
		p.promise(a.slot, m.Promised)
	}
	p.retreat()
}

// displaced ends an attempt in phase 1 if our own acceptor has promised a higher ballot.
func (p *basic) displaced(s *slot) {
	if a := &p.attempt; a.phase == 1 && a.slot == s && a.ballot.Less(s.promised) {
		p.retreat()
	}
}

// retreat waits for a random time, to allow the owner of the higher ballot to finish.
func (p *basic) retreat() {
	p.stats.Refusals++
	p.attempt = attempt{}
	limit := p.config.Timing.Backoff << min(p.tries, backoffDoublings)
	p.tries++
	p.after = p.now + time.Duration(p.config.Rand.Int64N(int64(limit)))
}

// overtaken ends an attempt for a slot that has already been decided, and begins the next one. The backoff is reset
// as well, because the competing proposer has finished.
func (p *basic) overtaken() {
	if a := &p.attempt; a.phase > 0 && a.slot.decided {
		p.attempt = attempt{}
	}
	if p.attempt.phase == 0 {
		if p.tries > 0 {
			p.tries, p.after = 0, p.now+time.Duration(p.config.Rand.Int64N(int64(p.config.Timing.Backoff)))
		}
		p.begin()
	}
}
