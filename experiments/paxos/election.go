package paxos

import "time"

// Leader election consists of suspicion, ballots, and phase 1 for the whole log.

// maybeStartElection becomes a candidate if all earlier replicas in LeaderOrder seem to have failed.
func (m *multiPaxos) maybeStartElection() {
	if m.leading || m.isCandidate {
		if m.isCandidate && m.now-m.leaderChangedAt >= 4*m.config.Timing.Resend {
			m.startElection() // retry: probably a replica has promised a higher ballot, and its refusal was lost
		}
		return
	}
	if m.leaderColumn != m.column && !m.suspected[m.leaderColumn] {
		return
	}
	wait := time.Duration(m.livePredecessors()) * m.config.Timing.ElectionStagger
	if m.now-max(m.leaderChangedAt, m.reads.grantedUntil) >= wait {
		m.startElection()
	}
}

// livePredecessors returns the number of live replicas that come before this one in LeaderOrder.
func (m *multiPaxos) livePredecessors() int {
	before := 0
	for _, id := range m.config.LeaderOrder {
		column, _ := m.config.Membership.Column(id)
		switch {
		case column == m.column:
			return before
		case column != m.leaderColumn && !m.suspected[column]:
			before++
		}
	}
	return before
}

func (m *multiPaxos) startElection() {
	m.stats.Elections++
	m.isCandidate, m.leading = true, false
	m.ballot = Ballot{Number: m.promised.Number + 1, Replica: m.config.ID}
	m.promise(m.ballot)
	m.firstSlot = m.decidedUpTo + 1
	m.prepareSentAt = m.now
	m.leaderChangedAt = m.now
	m.promises, m.reports = 0, nil
	m.broadcast(Prepare{Ballot: m.ballot, From: m.firstSlot})
	m.countPromise(m.column, m.reportsFrom(m.firstSlot))
}

// promise promises a ballot for the whole log.
func (m *multiPaxos) promise(ballot Ballot) {
	m.promised = ballot
	m.leaderColumn, _ = m.config.Membership.Column(ballot.Replica)
	m.save(Record{Promised: ballot}, true)
}

// refuseOrFollow sends a Refusal and returns true if a ballot is below our promise. If it is above, we become a
// follower of its owner.
func (m *multiPaxos) refuseOrFollow(from int, ballot Ballot) bool {
	if ballot.Less(m.promised) {
		m.send(from, Refusal{Promised: m.promised})
		return true
	}
	if ballot != m.promised {
		m.becomeFollower(ballot)
	}
	return false
}

// becomeFollower promises a higher ballot, and ends our own term or candidacy.
func (m *multiPaxos) becomeFollower(ballot Ballot) {
	m.leading, m.isCandidate = false, false
	m.leaderChangedAt = m.now
	m.clearProposals()
	m.promise(ballot)
	if m.fast != nil {
		m.fast.open = false
	}
}

// clearProposals discards the proposals, the confirmations and the lease of an earlier term.
func (m *multiPaxos) clearProposals() {
	for _, s := range m.proposedSlots {
		s.inFlight = false
	}
	m.queue = nil
	m.proposedSlots = nil
	m.inFlightCount = 0
	m.enqueued = map[CommandID]struct{}{}
	m.reads.unconfirmed = nil
	m.reads.rounds = nil
	m.reads.leaseUntil = 0
}

func (m *multiPaxos) onRefusal(msg Refusal) {
	if (m.leading || m.isCandidate) && m.ballot.Less(msg.Promised) {
		m.stats.Refusals++
		m.becomeFollower(msg.Promised)
	}
}

func (m *multiPaxos) onHeartbeat(from int, msg Heartbeat) {
	m.recordProgress(from, msg.Decided)
	if msg.Ballot.IsZero() || m.refuseOrFollow(from, msg.Ballot) {
		return
	}
	if m.fast != nil {
		m.openFast(msg)
		return
	}
	if m.electedBallot == msg.Ballot {
		return
	}
	m.electedBallot = msg.Ballot
	m.resendQueries(0)
	for _, c := range m.unfinished() {
		if !c.finished {
			m.submit(c)
		}
	}
}

// reportsFrom returns all votes and decisions from the given slot on.
func (m *multiPaxos) reportsFrom(from Slot) []Report {
	var reports []Report
	for number := from; number <= Slot(len(m.slots)); number++ {
		if s := m.findSlot(number); s.voted || s.decided {
			reports = append(reports, Report{Slot: number, Round: s.round, Entry: s.entry, Decided: s.decided})
		}
	}
	return reports
}

func (m *multiPaxos) onPrepare(from int, msg Prepare) {
	if msg.SingleSlot || msg.From == 0 || m.now < m.reads.grantedUntil || m.refuseOrFollow(from, msg.Ballot) {
		return
	}
	m.send(from, Promise{Ballot: msg.Ballot, From: msg.From, Reports: m.reportsFrom(msg.From)})
}

func (m *multiPaxos) onPromise(from int, msg Promise) {
	if m.isCandidate && msg.Ballot == m.ballot && msg.From == m.firstSlot && !m.promises.has(from) {
		m.countPromise(from, msg.Reports)
	}
}

func (m *multiPaxos) countPromise(column int, reports []Report) {
	m.promises.add(column)
	for _, r := range reports {
		m.reports = append(m.reports, receivedReport{column, r})
	}
	if m.promises.count() >= m.config.Quorums.Prepare {
		m.becomeLeader()
	}
}

// becomeLeader begins the term. All values that may have been decided must be proposed again, and gaps are filled with
// no-ops.
func (m *multiPaxos) becomeLeader() {
	m.isCandidate, m.leading = false, true
	m.clearProposals()
	bySlot := make([][]receivedReport, 0)
	for _, r := range m.reports {
		if r.Slot < m.firstSlot || r.Slot >= m.firstSlot+slotsAheadMax {
			continue
		}
		for Slot(len(bySlot)) <= r.Slot-m.firstSlot {
			bySlot = append(bySlot, nil)
		}
		bySlot[r.Slot-m.firstSlot] = append(bySlot[r.Slot-m.firstSlot], r)
	}
	m.reports = nil
	m.nextSlot = m.firstSlot + Slot(len(bySlot))
	m.inheritedUpTo = m.nextSlot - 1
	for i, reports := range bySlot {
		s := m.slot(m.firstSlot + Slot(i))
		for _, r := range reports {
			if r.Decided {
				m.commit(s, r.Entry, false)
			}
		}
		if !s.decided {
			m.sendAccept(s, m.chooseValue(reports))
		}
	}
	if m.fast != nil {
		m.beginFast()
	}
	m.gossipedAt = m.now
	h := m.heartbeat()
	h.Decided = m.decidedUpTo
	m.broadcast(h)
	m.resendQueries(0)
	for _, c := range m.unfinished() {
		if !c.finished {
			m.submit(c)
		}
	}
}

// chooseValue returns the value that may have been decided with a lower ballot. This is the value of the highest round.
// If that was a fast round, it is the value that a fast quorum may have voted for. If there is no such value, we are
// free to choose any.
func (m *multiPaxos) chooseValue(reports []receivedReport) Entry {
	var highest Round
	for _, r := range reports {
		if r.Round.Compare(highest) > 0 {
			highest = r.Round
		}
	}
	var candidates []Entry
	for _, r := range reports {
		if r.Round == highest {
			candidates = append(candidates, r.Entry)
		}
	}
	switch {
	case len(candidates) == 0:
		return nil
	case highest.Classic:
		return candidates[0]
	default:
		return chooseFastValue(candidates, m.promises.count(), m.config.Quorums.Fast, m.replicaCount)
	}
}
