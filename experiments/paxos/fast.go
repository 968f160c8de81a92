package paxos

import "time"

// In the fast rounds of Fast Paxos, each replica votes for the commands that it has received, without the leader.

// fastState is the additional state of Fast Paxos.
type fastState struct {
	open            bool // whether we may vote in the fast round of the promised ballot
	firstSlot       Slot // the first slot of the fast round
	nextFree        Slot // the lowest slot that may still be free for our vote
	values          map[CommandID]Value
	votedSlots      map[CommandID]Slot // our votes with this ballot for commands that are not executed
	waiting         []Value            // commands that wait for a fast round
	displacedValues []Value            // commands that we voted for but that lost their slot
	activeSlots     []*slot            // undecided slots with votes, ordered by their first vote; may include decided ones
}

// voteTally contains the votes of one fast round for a slot.
type voteTally struct {
	ballot       Ballot
	voters       columnSet
	votedFor     []CommandID // the command that each voter chose, by column
	fillSent     bool
	waitingSince time.Duration // time of the first vote or of the last retry
}

// waitingMax limits the number of commands that can wait for a fast round. The proposers send the other ones again.
const waitingMax = 4096

func newFastState() *fastState {
	return &fastState{nextFree: 1, values: map[CommandID]Value{}, votedSlots: map[CommandID]Slot{}}
}

func (m *multiPaxos) stepFast(from int, message Message) {
	switch msg := message.(type) {
	case Propose:
		m.onPropose(msg.Value)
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
func (m *multiPaxos) beginFast() {
	m.openFast(Heartbeat{Ballot: m.ballot, Fast: m.nextSlot})
}

// openFast allows votes in the fast round of the promised ballot.
func (m *multiPaxos) openFast(h Heartbeat) {
	f := m.fast
	if h.Fast == 0 || f.open && f.firstSlot == h.Fast {
		return
	}
	f.open = true
	f.firstSlot = h.Fast
	f.nextFree = h.Fast
	f.votedSlots = map[CommandID]Slot{}
	for number := f.firstSlot; number <= Slot(len(m.slots)); number++ {
		if s := m.findSlot(number); s.voted && !s.decided && s.round == m.fastRound() {
			f.votedSlots[s.entry.id()] = number // this vote is from before a restart
		}
	}
	waiting := f.waiting
	f.waiting = nil
	for _, v := range waiting {
		m.onPropose(v)
	}
	for _, c := range m.unfinished() {
		if !c.finished {
			m.submit(c)
		}
	}
}

// fastRound returns the fast round of the promised ballot.
func (m *multiPaxos) fastRound() Round { return Round{Ballot: m.promised} }

// onPropose votes for a command in the first free slot.
func (m *multiPaxos) onPropose(v Value) {
	f := m.fast
	if v.Command == nil {
		return
	}
	if _, known := f.values[v.ID]; !known {
		f.values[v.ID] = v
		m.resumeSlotsWaitingFor(v)
	}
	if _, done := m.executed[v.ID]; done {
		return
	}
	if !f.open {
		if len(f.waiting) < waitingMax {
			f.waiting = append(f.waiting, v)
		}
		return
	}
	if number, voted := f.votedSlots[v.ID]; voted {
		m.broadcast(Vote{Ballot: m.promised, Slot: number, ID: v.ID}) // a replica may have missed our vote
		return
	}
	m.voteFast(m.freeSlot(), Entry{v})
}

// freeSlot returns the first slot of the fast round in which this replica is allowed to vote.
func (m *multiPaxos) freeSlot() *slot {
	for {
		s := m.slot(m.fast.nextFree)
		if m.mayVoteFast(s) {
			return s
		}
		m.fast.nextFree++
	}
}

// mayVoteFast reports whether this replica is allowed to vote for a slot in the fast round. The slot must be undecided,
// and we must not have voted in this round or a later one.
func (m *multiPaxos) mayVoteFast(s *slot) bool {
	return !s.decided && (!s.voted || s.round.Compare(m.fastRound()) < 0)
}

func (m *multiPaxos) voteFast(s *slot, entry Entry) {
	if len(entry) > 0 {
		m.fast.votedSlots[entry.id()] = s.number
	}
	m.vote(s, m.fastRound(), entry)
	m.broadcast(Vote{Ballot: m.promised, Slot: s.number, ID: entry.id()})
	m.countFastVote(s, m.column, entry.id())
}

func (m *multiPaxos) onVote(from int, msg Vote) {
	s := m.slot(msg.Slot)
	if s == nil || msg.Ballot != m.promised {
		return // the ballot is outdated, or we missed the promise of a newer one and receive it later
	}
	if s.decided {
		return // no reply is needed, because a replica that lacks the decision fetches it
	}
	m.countFastVote(s, from, msg.ID)
}

// countFastVote records a vote of the fast round.
func (m *multiPaxos) countFastVote(s *slot, column int, id CommandID) {
	tally := s.fastVotes
	if tally == nil || tally.ballot != m.promised {
		tally = &voteTally{ballot: m.promised, votedFor: make([]CommandID, m.replicaCount), waitingSince: m.now}
		s.fastVotes = tally
		m.fast.activeSlots = append(m.fast.activeSlots, s)
	}
	tally.voters.add(column)
	tally.votedFor[column] = id
	if _, done := m.executed[id]; done && m.leading && !tally.fillSent {
		tally.fillSent = true
		// The command is already executed, so other replicas do not vote for it again. Without their votes, this slot would
		// block the log.
		m.broadcastFill(s)
	}
	m.checkFastQuorum(s)
}

// checkFastQuorum decides a slot if there is a fast quorum. If a fast quorum is no longer possible, the coordinator
// resolves the slot.
func (m *multiPaxos) checkFastQuorum(s *slot) {
	tally := s.fastVotes
	if s.decided || tally == nil || tally.ballot != m.promised {
		return
	}
	id, maxVotes := tally.mostVoted()
	if maxVotes >= m.config.Quorums.Fast {
		if entry, known := m.entryOrFetch(id, s); known {
			m.commit(s, entry, true)
		}
		return
	}
	missing := 0
	for column := range m.replicaCount {
		if !tally.voters.has(column) && !m.suspected[column] {
			missing++
		}
	}
	if m.leading && maxVotes+missing < m.config.Quorums.Fast {
		m.recoverCollision(s)
	}
}

// mostVoted returns the command with the most votes and their number.
func (t *voteTally) mostVoted() (id CommandID, maxVotes int) {
	for column, candidate := range t.votedFor {
		if !t.voters.has(column) {
			continue
		}
		count := 0
		for other := range t.votedFor {
			if t.voters.has(other) && t.votedFor[other] == candidate {
				count++
			}
		}
		if count > maxVotes {
			id, maxVotes = candidate, count
		}
	}
	return id, maxVotes
}

// entryOrFetch returns the content of a command. If we don't have it, it is requested from the replicas that voted for
// it.
func (m *multiPaxos) entryOrFetch(id CommandID, s *slot) (Entry, bool) {
	if id == (CommandID{}) {
		return nil, true
	}
	if v, known := m.fast.values[id]; known {
		return Entry{v}, true
	}
	for column := range m.replicaCount {
		if column != m.column && s.fastVotes.voters.has(column) && s.fastVotes.votedFor[column] == id {
			m.send(column, FetchCommand{ID: id})
		}
	}
	return nil, false
}

// resumeSlotsWaitingFor continues with slots that were waiting for the content of a command.
func (m *multiPaxos) resumeSlotsWaitingFor(v Value) {
	for _, s := range m.fast.activeSlots {
		if s.decided || s.fastVotes == nil {
			continue
		}
		for column, id := range s.fastVotes.votedFor {
			if s.fastVotes.voters.has(column) && id == v.ID {
				m.checkFastQuorum(s)
				break
			}
		}
	}
}

// recoverCollision implements coordinated recovery. The votes of the fast round can also be used as promises for the
// classic round of the same ballot, because their senders no longer vote in the fast round, and there is no other round
// between the two.
func (m *multiPaxos) recoverCollision(s *slot) {
	tally := s.fastVotes
	if s.decided || tally.voters.count() < m.config.Quorums.Prepare || s.voted && s.round.Compare(m.fastRound()) > 0 {
		return
	}
	entry, known := m.recoveryValue(s)
	if !known {
		return
	}
	m.stats.Collisions++
	m.sendAccept(s, entry)
}

// recoveryValue returns the value that a fast quorum may have voted for. If there is none, all commands with votes that
// have not been executed yet are returned, so that a collision doesn't delay any of them.
func (m *multiPaxos) recoveryValue(s *slot) (merged Entry, known bool) {
	tally := s.fastVotes
	id, maxVotes := tally.mostVoted()
	if maxVotes >= m.config.Quorums.Fast+tally.voters.count()-m.replicaCount {
		return m.entryOrFetch(id, s)
	}
	for column, id := range tally.votedFor {
		if _, done := m.executed[id]; done || !tally.voters.has(column) || id == (CommandID{}) || merged.contains(id) {
			continue
		}
		if entry, known := m.entryOrFetch(id, s); known {
			merged = append(merged, entry...)
		}
	}
	return merged, true
}

// chooseFastValue chooses one of the values for which a phase-1 quorum has voted in the same fast round: the one that a
// fast quorum may have decided, or else the command with the most votes.
func chooseFastValue(candidates []Entry, quorum, fast, n int) Entry {
	var best Entry
	maxVotes := 0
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
		if count > maxVotes && len(candidate) > 0 {
			best, maxVotes = candidate, count
		}
	}
	return best
}

// releaseFastVote is called when our vote of the fast round is replaced with a different value. We then vote for the
// lost command in a later slot.
func (m *multiPaxos) releaseFastVote(s *slot, entry Entry) {
	if m.fast == nil || !s.voted || s.round.Classic || len(s.entry) == 0 || entry.contains(s.entry.id()) {
		return
	}
	id := s.entry.id()
	if m.fast.votedSlots[id] == s.number {
		delete(m.fast.votedSlots, id)
	}
	if _, done := m.executed[id]; !done {
		m.fast.displacedValues = append(m.fast.displacedValues, s.entry[0])
	}
}

// proposeDisplaced votes again for the commands that have lost their slot.
func (m *multiPaxos) proposeDisplaced() {
	lost := m.fast.displacedValues
	m.fast.displacedValues = nil
	for _, v := range lost {
		if _, voted := m.fast.votedSlots[v.ID]; !voted && m.fast.open {
			m.onPropose(v)
		}
	}
}

// broadcastFill makes all replicas vote on a slot. If a replica has no command, it votes for a no-op.
func (m *multiPaxos) broadcastFill(s *slot) {
	m.broadcast(Fill{Ballot: m.promised, Slot: s.number})
	m.voteNoOpsUpTo(s.number)
}

func (m *multiPaxos) onFill(from int, msg Fill) {
	s := m.slot(msg.Slot)
	switch {
	case s == nil || msg.Ballot != m.promised:
	case s.decided:
		m.send(from, Decide{Slot: s.number, Round: s.round, HasEntry: true, Entry: s.entry})
	case s.voted && s.round == m.fastRound():
		m.send(from, Vote{Ballot: m.promised, Slot: s.number, ID: s.entry.id()}) // our first vote was lost
	default:
		m.voteNoOpsUpTo(msg.Slot)
	}
}

func (m *multiPaxos) voteNoOpsUpTo(to Slot) {
	f := m.fast
	if !f.open {
		return
	}
	for s := m.freeSlot(); s.number <= to; s = m.freeSlot() {
		m.voteFast(s, nil)
	}
}

// recoverTimedOutSlots requests the missing votes of slots that have waited for VoteTimeout, and starts their
// coordinated recovery.
func (m *multiPaxos) recoverTimedOutSlots() {
	for _, s := range m.fast.activeSlots {
		if s.decided || s.fastVotes.ballot != m.promised || m.now-s.fastVotes.waitingSince < m.config.Timing.VoteTimeout {
			continue
		}
		s.fastVotes.waitingSince = m.now
		m.broadcastFill(s)
		m.recoverCollision(s)
	}
}

// recheckFastQuorums checks all undecided slots again, after a replica has become suspected and its vote is no longer
// expected.
func (m *multiPaxos) recheckFastQuorums() {
	for _, s := range m.fast.activeSlots {
		m.checkFastQuorum(s)
	}
}
