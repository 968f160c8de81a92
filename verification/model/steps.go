package model

import "fmt"

// step describes how a state follows from the previous one.
type step struct {
	action  string
	voter   int // anyone if the action needs no particular one
	command int
	deps    set
}

const anyone = -1

func (s step) String() string {
	who := "somebody"
	if s.voter != anyone {
		who = fmt.Sprint("voter ", s.voter)
	}
	return fmt.Sprintf("%s %s command %d, with %v", who, s.action, s.command, s.deps)
}

// expand visits each state that can follow one.
func (m *search) expand(s *state) {
	for c := range m.Leaders {
		in := s.instances[c]
		switch in.status {
		case unproposed:
			m.propose(s, c)
			continue
		case unsaved:
			m.saveOrForget(s, c)
		}
		if in.outcome != undecided {
			continue
		}
		for voter := range m.N {
			if m.column[voter]&m.withStatus(s, unsaved) == 0 { // a reply waits for all earlier records (rule S1)
				m.vote(s, voter, c)
				m.validate(s, voter, c)
			}
		}
		if !m.onlyVotes {
			m.commitFast(s, c)
			m.takeSlowPath(s, c)
			m.recover(s, c)
		}
	}
}

// forEachChoice calls yield with the dependencies that are required, and with each allowed way to add optional ones.
func (m *search) forEachChoice(s *state, required, optional set, yield func(deps set)) {
	yield(required)
	if !m.HasExtraDependencies {
		return
	}
	optional &= below(len(m.Leaders)) &^ m.withStatus(s, unproposed) &^ required
	for extra := optional; extra != 0; extra = (extra - 1) & optional {
		if deps := required | extra; deps == m.prefixes(deps) {
			yield(deps)
		}
	}
}

func (m *search) propose(s *state, c int) {
	if m.earlier(c)&m.withStatus(s, unproposed) != 0 {
		return
	}
	leader := m.Leaders[c]
	m.forEachChoice(s, m.reported(s, leader)|m.earlier(c), below(commandsMax), func(deps set) {
		next := *s
		next.instances[c] = instance{status: unsaved, initial: deps}
		m.visit(next, step{"proposes", leader, c, deps})
	})
}

// saveOrForget lets a leader save its oldest unsaved proposal, which is its vote, or crash and forget them all. Any
// other crash changes nothing, because the model has no other unsaved data.
func (m *search) saveOrForget(s *state, c int) {
	leader, in := m.Leaders[c], s.instances[c]
	open := m.column[leader] & m.withStatus(s, unsaved)
	if open&below(c) != 0 {
		return
	}
	next := *s
	next.instances[c].status, next.records[leader][c] = saved, record{hasVoted: true, vote: in.initial}
	next.reduce(c)
	m.visit(next, step{"saves", leader, c, in.initial})

	next = *s
	for x := range m.Leaders {
		if open.has(x) {
			next.instances[x].status = forgotten
		}
	}
	m.visit(next, step{"crashes, and forgets its proposals from", leader, c, in.initial})
}

func (m *search) vote(s *state, voter, c int) {
	leader := m.Leaders[c]
	if voter == leader || s.records[voter][c].exists() {
		return
	}
	m.forEachChoice(s, m.smallestVote(s, voter, c), ^m.column[leader], func(deps set) {
		next := *s
		next.records[voter][c] = record{hasVoted: true, vote: deps}
		m.visit(next, step{"votes for", voter, c, deps})
	})
}

// validate lets a voter answer a Recover and a Validate (rules V2 and V3). A recovery needs an equal vote for that.
func (m *search) validate(s *state, voter, c int) {
	if m.onlyVotes || s.records[voter][c].hasPromised || m.equalVotes(s, c) == 0 {
		return
	}
	next := *s
	own := &next.records[voter][c]
	own.hasPromised, own.conflicts = true, m.conflicts(s, c)&m.known(s, voter)&^m.harmless(s, c)
	m.visit(next, step{"lists the conflicts of", voter, c, own.conflicts})
}

// isLeading reports whether the leader of a command can still act at ballot 0, with its own vote.
func (m *search) isLeading(s *state, c int) bool {
	return s.instances[c].status == saved && !s.records[m.Leaders[c]][c].hasPromised
}

func (m *search) commitFast(s *state, c int) {
	in := s.instances[c]
	leader := m.Leaders[c]
	equal := m.equalVotes(s, c)
	if m.isSureQuorum(leader, equal) {
		m.decide(s, fastUnsaved, step{"commits, and does not save,", anyone, c, in.initial})
	}
	committers := m.savingCommitters(leader, equal) &^ m.promised(s, c)
	if m.isLeading(s, c) && m.isFastQuorum(leader, equal) {
		committers |= setOf(leader)
	}
	for voter := range m.N {
		if committers.has(voter) {
			m.decide(s, fastSaved, step{"commits and saves", voter, c, in.initial})
		}
	}
}

// takeSlowPath decides the union of the votes of each slow quorum (rule P5).
func (m *search) takeSlowPath(s *state, c int) {
	if !m.isLeading(s, c) {
		return
	}
	var isTried [1 << commandsMax]bool
	for quorum := range below(m.N) + 1 {
		if !quorum.has(m.Leaders[c]) || !m.isSlowQuorum(quorum) {
			continue
		}
		union, isComplete := set(0), true
		for voter := range m.N {
			if quorum.has(voter) {
				union, isComplete = union|s.records[voter][c].vote, isComplete && s.records[voter][c].hasVoted
			}
		}
		if isComplete && !isTried[union] {
			isTried[union] = true
			m.decide(s, accepted, step{"takes the slow path for", m.Leaders[c], c, union})
		}
	}
}

// recover decides what a recovery can choose: the command if a quorum has only listed harmless conflicts, or a no-op.
func (m *search) recover(s *state, c int) {
	var supporters set
	for voter := range m.N {
		own := s.records[voter][c]
		if own.hasPromised && (own.conflicts.in(m.harmless(s, c)) || m.Bug == ConflictsAreIgnored) {
			supporters |= setOf(voter)
		}
	}
	if m.isSlowQuorum(supporters) {
		m.decide(s, accepted, step{"recovers", anyone, c, s.instances[c].initial})
	}
	mayDrop := false
	m.noOpQuorums(s, c, func(set) { mayDrop = true })
	if mayDrop {
		m.decide(s, noOp, step{"chooses a no-op for", anyone, c, 0})
	}
}

// decide decides the command of a step, with its dependencies.
func (m *search) decide(s *state, o outcome, by step) {
	next := *s
	next.instances[by.command].outcome, next.instances[by.command].deps = o, by.deps
	next.reduce(by.command)
	if o == fastSaved {
		next.records[by.voter][by.command].hasCommit = true
	}
	m.visit(next, by)
}

// reduce drops what no longer matters of a decided instance, so that more states are equal. It only matters who knows
// the command, and whose equal votes a recovery would find after a commit on the fast path.
func (s *state) reduce(c int) {
	in := s.instances[c]
	for voter := range s.records {
		switch own := &s.records[voter][c]; {
		case in.outcome == undecided || !own.exists():
		case in.isFast() && own.hasVoted && own.vote == in.initial:
			*own = record{hasVoted: true, hasCommit: own.hasCommit, vote: own.vote}
		default:
			*own = record{hasPromised: true}
		}
	}
}
