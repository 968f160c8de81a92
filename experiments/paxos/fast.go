package paxos

import "time"

// In the fast rounds of Fast Paxos, each replica votes for the commands that it has received, without the leader.

// fast is the additional state of Fast Paxos.
type fast struct {
	open   bool // whether we may vote in the fast round of the promised ballot
	from   Slot // the first slot of the fast round
	free   Slot // the lowest slot that may still be free for our vote
	values map[CommandID]Value
	voted  map[CommandID]Slot // our votes with this ballot for commands that are not executed
	held   []Value            // commands that wait for a fast round
	lost   []Value            // commands that we voted for but that lost their slot
	active []*slot            // undecided slots with votes, ordered by their first vote; may include decided ones
}

// ballotBox contains the votes of one fast round for a slot.
type ballotBox struct {
	ballot Ballot
	voters columns
	ids    []CommandID // by column
	filled bool
	at     time.Duration // time of the first vote or of the last retry
}

// heldMax limits the number of commands that can wait for a fast round. The proposers will send the other ones again.
const heldMax = 4096

func newFast() *fast {
	return &fast{free: 1, values: map[CommandID]Value{}, voted: map[CommandID]Slot{}}
}

func (m *multi) stepFast(from int, message Message) {
	switch msg := message.(type) {
	case Propose:
		m.proposed(msg.Value)
	case Vote:
		m.onVote(from, msg)
	case Fill:
		m.onFill(from, msg)
	case FetchCommand:
		if v, known := m.fast.values[msg.ID]; known {
			m.send(from, Propose{Value: v})
		}
	}
}

// beginFast opens the fast round of our own term.
func (m *multi) beginFast() {
	m.openFast(Heartbeat{Ballot: m.ballot, Fast: m.next})
}

// openFast allows votes in the fast round of the promised ballot.
func (m *multi) openFast(h Heartbeat) {
	f := m.fast
	if h.Fast == 0 || f.open && f.from == h.Fast {
		return
	}
	f.open, f.from, f.free = true, h.Fast, h.Fast
	f.voted = map[CommandID]Slot{}
	for number := f.from; number <= Slot(len(m.slots)); number++ {
		if s := m.at(number); s.voted && !s.decided && s.round == m.round() {
			f.voted[s.entry.id()] = number // from before a restart
		}
	}
	held := f.held
	f.held = nil
	for _, v := range held {
		m.proposed(v)
	}
	for _, c := range m.unfinished() {
		if !c.finished {
			m.submit(c)
		}
	}
}

// round returns the fast round of the promised ballot.
func (m *multi) round() Round { return Round{Ballot: m.promised} }

// proposed votes for a command in the first free slot.
func (m *multi) proposed(v Value) {
	f := m.fast
	if v.Command == nil {
		return
	}
	if _, known := f.values[v.ID]; !known {
		f.values[v.ID] = v
		m.complete(v)
	}
	if _, done := m.done[v.ID]; done {
		return
	}
	if !f.open {
		if len(f.held) < heldMax {
			f.held = append(f.held, v)
		}
		return
	}
	if number, voted := f.voted[v.ID]; voted {
		m.broadcast(Vote{Ballot: m.promised, Slot: number, ID: v.ID}) // a replica may have missed our vote
		return
	}
	m.voteFast(m.freeSlot(), Entry{v})
}

// freeSlot returns the first slot of the fast round in which this replica is allowed to vote.
func (m *multi) freeSlot() *slot {
	for {
		s := m.slot(m.fast.free)
		if m.free(s) {
			return s
		}
		m.fast.free++
	}
}

// free reports whether this replica is allowed to vote for a slot in the fast round. The slot must be undecided, and
// we must not have voted in this round or a later one.
func (m *multi) free(s *slot) bool {
	return !s.decided && (!s.voted || s.round.Compare(m.round()) < 0)
}

func (m *multi) voteFast(s *slot, entry Entry) {
	if len(entry) > 0 {
		m.fast.voted[entry.id()] = s.number
	}
	m.vote(s, m.round(), entry)
	m.broadcast(Vote{Ballot: m.promised, Slot: s.number, ID: entry.id()})
	m.count(s, m.column, entry.id())
}

func (m *multi) onVote(from int, msg Vote) {
	s := m.slot(msg.Slot)
	if s == nil || msg.Ballot != m.promised {
		return // the ballot is outdated, or we missed the promise of a newer one and will receive it later
	}
	if s.decided {
		return // replicas without the decision request it
	}
	m.count(s, from, msg.ID)
}

// count records a vote of the fast round.
func (m *multi) count(s *slot, column int, id CommandID) {
	box := s.fast
	if box == nil || box.ballot != m.promised {
		box = &ballotBox{ballot: m.promised, ids: make([]CommandID, m.n), at: m.now}
		s.fast = box
		m.fast.active = append(m.fast.active, s)
	}
	box.voters.add(column)
	box.ids[column] = id
	if _, done := m.done[id]; done && m.leading && !box.filled {
		box.filled = true
		m.fill(s) // the others may not have voted for this slot, which blocks the log
	}
	m.judge(s)
}

// judge decides a slot if there is a fast quorum. If a fast quorum is no longer possible, the coordinator has to
// resolve the slot.
func (m *multi) judge(s *slot) {
	box := s.fast
	if s.decided || box == nil || box.ballot != m.promised {
		return
	}
	id, most := box.leading()
	if most >= m.config.Quorums.Fast {
		if entry, known := m.entry(id, s); known {
			m.conclude(s, entry, true)
		}
		return
	}
	missing := 0
	for column := range m.n {
		if !box.voters.has(column) && !m.suspected[column] {
			missing++
		}
	}
	if m.leading && most+missing < m.config.Quorums.Fast {
		m.settle(s)
	}
}

// leading returns the command with the most votes and their number.
func (b *ballotBox) leading() (id CommandID, most int) {
	for column, candidate := range b.ids {
		if !b.voters.has(column) {
			continue
		}
		count := 0
		for other := range b.ids {
			if b.voters.has(other) && b.ids[other] == candidate {
				count++
			}
		}
		if count > most {
			id, most = candidate, count
		}
	}
	return id, most
}

// entry returns the content of a command. If we don't have it, it is requested from the replicas that voted for it.
func (m *multi) entry(id CommandID, s *slot) (Entry, bool) {
	if id == (CommandID{}) {
		return nil, true
	}
	if v, known := m.fast.values[id]; known {
		return Entry{v}, true
	}
	for column := range m.n {
		if column != m.column && s.fast.voters.has(column) && s.fast.ids[column] == id {
			m.send(column, FetchCommand{ID: id})
		}
	}
	return nil, false
}

// complete continues with slots that were waiting for the content of a command.
func (m *multi) complete(v Value) {
	for _, s := range m.fast.active {
		if s.decided || s.fast == nil {
			continue
		}
		for column, id := range s.fast.ids {
			if s.fast.voters.has(column) && id == v.ID {
				m.judge(s)
				break
			}
		}
	}
}

// settle implements coordinated recovery. The votes of the fast round can also be used as promises for the classic
// round of the same ballot, because their senders no longer vote in the fast round, and there is no other round
// between the two.
func (m *multi) settle(s *slot) {
	box := s.fast
	if s.decided || box.voters.count() < m.config.Quorums.Prepare || s.voted && s.round.Compare(m.round()) > 0 {
		return
	}
	entry, known := m.settlement(s)
	if !known {
		return
	}
	m.stats.Collisions++
	m.offer(s, entry)
}

// settlement returns the value that a fast quorum might have voted for. If there is none, all commands with votes
// that have not been executed yet are returned, to ensure that a collision doesn't delay any of them.
func (m *multi) settlement(s *slot) (settled Entry, known bool) {
	box := s.fast
	id, most := box.leading()
	if most >= m.config.Quorums.Fast+box.voters.count()-m.n {
		return m.entry(id, s)
	}
	for column, id := range box.ids {
		if _, done := m.done[id]; done || !box.voters.has(column) || id == (CommandID{}) || settled.holds(id) {
			continue
		}
		if entry, known := m.entry(id, s); known {
			settled = append(settled, entry...)
		}
	}
	return settled, true
}

// settle chooses one of the values for which a phase-1 quorum has voted in the same fast round.
func settle(candidates []Entry, quorum, fast, n int) Entry {
	var best Entry
	most := 0
	for _, candidate := range candidates {
		count := 0
		for _, other := range candidates {
			if other.equal(candidate) {
				count++
			}
		}
		if count >= fast+quorum-n {
			return candidate
		}
		if count > most && len(candidate) > 0 {
			best, most = candidate, count
		}
	}
	return best
}

// forgetVote is called when our vote of the fast round is replaced with a different value. We then have to vote for
// the lost command in a later slot.
func (m *multi) forgetVote(s *slot, entry Entry) {
	if m.fast == nil || !s.voted || s.round.Classic || len(s.entry) == 0 || entry.holds(s.entry.id()) {
		return
	}
	id := s.entry.id()
	if m.fast.voted[id] == s.number {
		delete(m.fast.voted, id)
	}
	if _, done := m.done[id]; !done {
		m.fast.lost = append(m.fast.lost, s.entry[0])
	}
}

// proposeLost votes again for the commands that have lost their slot.
func (m *multi) proposeLost() {
	lost := m.fast.lost
	m.fast.lost = nil
	for _, v := range lost {
		if _, voted := m.fast.voted[v.ID]; !voted && m.fast.open {
			m.proposed(v)
		}
	}
}

// fill makes all replicas vote on a slot. If a replica has no command, it votes for a no-op.
func (m *multi) fill(s *slot) {
	m.broadcast(Fill{Ballot: m.promised, Slot: s.number})
	m.fillUp(s.number)
}

func (m *multi) onFill(from int, msg Fill) {
	s := m.slot(msg.Slot)
	switch {
	case s == nil || msg.Ballot != m.promised:
	case s.decided:
		m.send(from, Decide{Slot: s.number, Round: s.round, HasEntry: true, Entry: s.entry})
	case s.voted && s.round == m.round():
		m.send(from, Vote{Ballot: m.promised, Slot: s.number, ID: s.entry.id()}) // our first vote was lost
	default:
		m.fillUp(msg.Slot)
	}
}

func (m *multi) fillUp(to Slot) {
	f := m.fast
	if !f.open {
		return
	}
	for s := m.freeSlot(); s.number <= to; s = m.freeSlot() {
		m.voteFast(s, nil)
	}
}

// settleOld handles slots that have waited too long for votes.
func (m *multi) settleOld() {
	for _, s := range m.fast.active {
		if s.decided || s.fast.ballot != m.promised || m.now-s.fast.at < m.config.Timing.VoteTimeout {
			continue
		}
		s.fast.at = m.now
		m.fill(s)
		m.settle(s)
	}
}

// settleAll checks all undecided slots again, because we expect fewer votes now.
func (m *multi) settleAll() {
	for _, s := range m.fast.active {
		m.judge(s)
	}
}
