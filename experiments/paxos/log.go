package paxos

import (
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// All cores use base. It contains the acceptor's and learner's view of the log, and our own requests.
type base struct {
	config Config
	column int
	n      int
	now    time.Duration
	ready  Ready
	stats  Stats

	slots     []*slot // by number, from 1
	decided   Slot    // all slots up to this one are decided and returned for execution
	heard     Slot    // some replica knows the decisions of all slots up to this one
	progress  []Slot  // by column: the last decided slot that each replica reported
	fetchedAt time.Duration
	gossiped  time.Duration
	done      map[CommandID]struct{} // executed
	suspected []bool

	batch  []request
	number uint64
	own    []*command // commands that are not executed, ordered by number; may include finished ones
	byName map[CommandID]*command
	queued int // requests in batch and own
}

type slot struct {
	number   Slot
	promised Ballot // only for Basic, and only for this slot
	voted    bool
	round    Round
	entry    Entry // the value of our vote, then of the decision
	decided  bool

	votes columns       // for our proposal
	at    time.Duration // when we last sent the proposal
	mine  bool          // proposed by this replica and not decided
	fast  *ballotBox    // only for Fast
}

// request was proposed in this turn but has not been added to a command yet.
type request struct {
	id        epaxos.ProposalID
	request   epaxos.Request
	footprint epaxos.Footprint
}

// command is a command of this replica.
type command struct {
	value     Value
	proposals []epaxos.ProposalID
	sent      time.Duration
	chosen    bool
	finished  bool
}

func newBase(config Config) base {
	column, _ := config.Membership.Column(config.ID)
	n := config.Membership.N()
	return base{
		config: config, column: column, n: n, suspected: make([]bool, n), progress: make([]Slot, n),
		done: map[CommandID]struct{}{}, byName: map[CommandID]*command{},
	}
}

func (b *base) advance(now time.Duration) { b.now = max(b.now, now) }

func (b *base) Stats() Stats {
	stats := b.stats
	stats.Queued = b.queued
	return stats
}

// Cancel withdraws a request of this turn.
func (b *base) Cancel(id epaxos.ProposalID) bool {
	before := len(b.batch)
	b.batch = slices.DeleteFunc(b.batch, func(r request) bool { return r.id == id })
	b.queued -= before - len(b.batch)
	return len(b.batch) < before
}

// Propose adds a request to the batch of this turn.
func (b *base) Propose(now time.Duration, id epaxos.ProposalID, r epaxos.Request, f epaxos.Footprint) error {
	b.advance(now)
	if b.queued >= b.config.Limits.Queue {
		return ErrOverloaded
	}
	b.queued++
	b.batch = append(b.batch, request{id: id, request: r, footprint: f})
	return nil
}

// HasReady reports whether Ready would return any work.
func (b *base) HasReady() bool {
	r := &b.ready
	return len(b.batch)+len(r.Records)+len(r.Messages)+len(r.Chosen)+len(r.Execute) > 0
}

// take returns and resets the outputs.
func (b *base) take() Ready {
	ready := b.ready
	b.ready = Ready{}
	return ready
}

// pack combines the requests of the turn into commands.
func (b *base) pack() []*command {
	var made []*command
	for len(b.batch) > 0 {
		count := b.together()
		b.number++
		c := &command{sent: b.now, value: Value{
			ID: CommandID{Replica: b.config.ID, StartNumber: b.config.StartNumber, Number: b.number}, Command: &epaxos.Command{},
		}}
		keys := map[epaxos.Access]struct{}{}
		for _, r := range b.batch[:count] {
			c.proposals = append(c.proposals, r.id)
			c.value.Command.Requests = append(c.value.Command.Requests, r.request)
			for _, access := range r.footprint {
				if _, known := keys[access]; !known {
					keys[access] = struct{}{}
					c.value.Command.Footprint = append(c.value.Command.Footprint, access)
				}
			}
		}
		b.batch = b.batch[count:]
		b.own = append(b.own, c)
		b.byName[c.value.ID] = c
		made = append(made, c)
	}
	b.batch = nil
	return made
}

// together returns the number of requests that should be combined in the next command.
func (b *base) together() int {
	count := 0
	for count < min(len(b.batch), b.config.Limits.Pack) && !b.batch[count].alone() {
		count++
	}
	return max(count, 1)
}

// alone reports whether a request needs its own command. This is required for requests that control the service
// itself.
func (r *request) alone() bool { return r.footprint.IsControl() }

// unfinished removes finished commands from the front of the list and returns the rest.
func (b *base) unfinished() []*command {
	for len(b.own) > 0 && b.own[0].finished {
		b.own[0] = nil
		b.own = b.own[1:]
	}
	return b.own
}

// at returns a known slot, or nil.
func (b *base) at(number Slot) *slot {
	if number == 0 || number > Slot(len(b.slots)) {
		return nil
	}
	return b.slots[number-1]
}

// slotsAhead limits how far a message can exceed the end of our log, to ensure that an invalid message does not use
// up much memory.
const slotsAhead = 1 << 16

// slot returns a slot, which is created if it doesn't exist. It returns nil if the number is invalid.
func (b *base) slot(number Slot) *slot {
	if number == 0 || number > Slot(len(b.slots))+slotsAhead {
		return nil
	}
	for Slot(len(b.slots)) < number {
		b.slots = append(b.slots, &slot{number: Slot(len(b.slots)) + 1})
	}
	return b.slots[number-1]
}

func (b *base) save(r Record, sync bool) {
	if r.EntryUnchanged {
		r.Entry = nil
	}
	b.ready.Records = append(b.ready.Records, r)
	b.ready.MustSync = b.ready.MustSync || sync
}

// vote accepts an entry. The vote must be saved before it is sent.
func (b *base) vote(s *slot, round Round, entry Entry) {
	if s.voted && s.round.Compare(round) > 0 {
		panic(fmt.Sprintf("invariant: slot %d voted in round %v, then in %v", s.number, s.round, round))
	}
	known := s.voted && s.entry.equal(entry)
	s.voted, s.round, s.entry = true, round, entry
	b.save(Record{Slot: s.number, Promised: s.promised, Voted: true, Round: round, Entry: entry, EntryUnchanged: known}, true)
}

// decide records the decision of a slot, and executes all slots without a gap before them.
func (b *base) decide(s *slot, entry Entry, fast bool) {
	if s.decided {
		return
	}
	known := s.voted && s.entry.equal(entry)
	s.decided, s.entry = true, entry
	// There is no need to sync this, because a quorum has saved the value.
	b.save(Record{
		Slot: s.number, Promised: s.promised, Voted: s.voted, Round: s.round, Entry: entry, EntryUnchanged: known, Decided: true,
	}, false)
	for _, v := range entry {
		if c := b.byName[v.ID]; c != nil && !c.chosen {
			c.chosen = true
			b.ready.Chosen = append(b.ready.Chosen, Chosen{Proposals: c.proposals, Fast: fast})
		}
	}
	b.execute()
}

// execute returns decided commands in log order. If a command was decided twice, only the first one counts. Since all
// replicas have the same log, they agree on which one this is.
func (b *base) execute() {
	for next := b.at(b.decided + 1); next != nil && next.decided; next = b.at(b.decided + 1) {
		b.decided++
		for _, v := range next.entry {
			if _, again := b.done[v.ID]; again {
				continue
			}
			b.done[v.ID] = struct{}{}
			x := Execution{Slot: next.number, Value: v}
			if c := b.byName[v.ID]; c != nil {
				x.Proposals = c.proposals
				c.finished = true
				b.queued -= len(c.proposals)
				delete(b.byName, v.ID)
			}
			b.ready.Execute = append(b.ready.Execute, x)
		}
	}
	b.heard = max(b.heard, b.decided)
}

func (b *base) restore(r Record) {
	s := b.slot(r.Slot)
	if s == nil {
		return
	}
	s.promised, s.voted, s.round = r.Promised, r.Voted, r.Round
	if !r.EntryUnchanged {
		s.entry = r.Entry
	}
	s.decided = s.decided || r.Decided
}

// MissingSlots implements Core.
func (b *base) MissingSlots() int { return int(b.heard - min(b.heard, b.decided)) }

func (b *base) send(to int, m Message) {
	b.ready.Messages = append(b.ready.Messages, Envelope{
		From: b.config.ID, To: b.config.Membership.Voters[to], Message: m,
	})
}

func (b *base) broadcast(m Message) {
	same := false
	for to := range b.n {
		if to != b.column {
			b.send(to, m)
			b.ready.Messages[len(b.ready.Messages)-1].SameAsPrevious = same
			same = true
		}
	}
}

// fetchMax is the maximum number of slots in one Fetch.
const fetchMax = 512

// onFetch sends the requested decisions.
func (b *base) onFetch(from int, m Fetch) {
	if m.To < m.From || m.To-m.From >= fetchMax {
		return
	}
	for number := m.From; number <= m.To; number++ {
		if s := b.at(number); s != nil && s.decided {
			b.send(from, Decide{Slot: number, Round: s.round, HasEntry: true, Entry: s.entry})
		}
	}
}

// onDecide records a decision. If we don't have the vote that it refers to, we have to request the value.
func (b *base) onDecide(from int, m Decide) {
	s := b.slot(m.Slot)
	switch {
	case s == nil || s.decided:
	case m.HasEntry:
		b.decide(s, m.Entry, false)
	case s.voted && s.round == m.Round && m.Round.Classic: // votes of one fast round may differ
		b.decide(s, s.entry, false)
	default:
		b.send(from, Fetch{From: m.Slot, To: m.Slot})
	}
}

// hear records up to which slot all decisions are known to a replica.
func (b *base) hear(column int, decided Slot) {
	b.progress[column] = max(b.progress[column], decided)
	b.heard = max(b.heard, decided)
}

// catchUp requests missing decisions from a replica that has them. A crashed leader might have sent its last
// decisions to a single replica, so it would take several times longer to find them if we just chose a random one.
func (b *base) catchUp() {
	if b.decided >= b.heard || b.now-b.fetchedAt < b.config.Timing.Fetch {
		return
	}
	var able []int
	for column, decided := range b.progress {
		if column != b.column && decided > b.decided && !b.suspected[column] {
			able = append(able, column)
		}
	}
	if len(able) == 0 {
		return // the replicas that have it are unreachable, or will send it to others
	}
	b.fetchedAt = b.now
	to := min(b.heard, b.decided+fetchMax)
	b.send(able[b.config.Rand.IntN(len(able))], Fetch{From: b.decided + 1, To: to})
}

// gossip periodically sends our progress to the other replicas.
func (b *base) gossip(h Heartbeat) {
	if b.now-b.gossiped < b.config.Timing.Gossip {
		return
	}
	b.gossiped = b.now
	h.Decided = b.decided
	b.broadcast(h)
}
