package model

import (
	"fmt"
	"math/bits"
)

// set is a set of voters, or of commands.
type set uint8

func setOf(i int) set         { return 1 << i }
func below(n int) set         { return 1<<n - 1 }
func (s set) has(i int) bool  { return s&setOf(i) != 0 }
func (s set) count() int      { return bits.OnesCount8(uint8(s)) }
func (s set) in(all set) bool { return s&^all == 0 }

func (s set) String() string {
	members := []int{}
	for i := range votersMax {
		if s.has(i) {
			members = append(members, i)
		}
	}
	return fmt.Sprint(members)
}

// proposalStatus says what the leader has of a proposal.
type proposalStatus uint8

const (
	unproposed proposalStatus = iota
	unsaved                   // the PreAccept has left before the save (rule S9)
	saved
	forgotten // the leader has crashed before the save
)

// outcome says how an instance is decided.
type outcome uint8

const (
	undecided   outcome = iota
	fastUnsaved         // on the fast path, and nobody has saved the commit
	fastSaved           // on the fast path, and one voter has saved it
	accepted            // as its command, on the slow path or by a recovery
	noOp
)

type instance struct {
	status  proposalStatus
	outcome outcome
	initial set
	deps    set // of the decision
}

func (in instance) isFast() bool    { return in.outcome == fastUnsaved || in.outcome == fastSaved }
func (in instance) isCommand() bool { return in.outcome != undecided && in.outcome != noOp }

// record is what a voter has saved of an instance.
type record struct {
	hasVoted    bool
	hasCommit   bool // on a fast quorum that is not sure
	hasPromised bool // it has answered a Validate, or the instance is decided, so it casts no vote any more
	vote        set
	conflicts   set // what it has listed in its reply to the Validate
}

func (r record) exists() bool { return r.hasVoted || r.hasPromised }

// state is the state of a cluster.
type state struct {
	instances [commandsMax]instance
	records   [votersMax][commandsMax]record
}

// rules answers questions about the states of one configuration.
type rules struct {
	Config
	column [votersMax]set // the commands of each leader
}

func newRules(c Config) rules {
	r := rules{Config: c}
	for command, leader := range c.Leaders {
		r.column[leader] |= setOf(command)
	}
	return r
}

// earlier returns the commands of the same leader that come before one.
func (r *rules) earlier(c int) set { return r.column[r.Leaders[c]] & below(c) }

// prefixes adds the earlier commands of each column (rule D1).
func (r *rules) prefixes(deps set) set {
	for c := range r.Leaders {
		if deps.has(c) {
			deps |= r.earlier(c)
		}
	}
	return deps
}

func (r *rules) withStatus(s *state, status proposalStatus) (commands set) {
	for c := range r.Leaders {
		if s.instances[c].status == status {
			commands |= setOf(c)
		}
	}
	return commands
}

// known returns the commands that a voter has in its index.
func (r *rules) known(s *state, voter int) (commands set) {
	for c, leader := range r.Leaders {
		if s.records[voter][c].exists() || leader == voter && s.instances[c].status == unsaved {
			commands |= setOf(c)
		}
	}
	return commands
}

// reported returns what a voter names in its proposals and votes: what it knows, and its skipped slots (rule S9).
func (r *rules) reported(s *state, voter int) set {
	skipped := r.withStatus(s, forgotten) & r.column[voter]
	if r.Bug == OneSlotIsSkipped {
		skipped &= -skipped // the lowest
	}
	return r.prefixes(r.known(s, voter) | skipped)
}

// smallestVote returns what a vote must name if it is cast now (rules P3 and D2).
func (r *rules) smallestVote(s *state, voter, c int) set {
	return s.instances[c].initial | r.reported(s, voter)&^r.column[r.Leaders[c]]
}

// equalVotes returns the voters that have saved an equal vote.
func (r *rules) equalVotes(s *state, c int) (voters set) {
	for voter := range r.N {
		if own := s.records[voter][c]; own.hasVoted && own.vote == s.instances[c].initial {
			voters |= setOf(voter)
		}
	}
	return voters
}

// conflicts returns the commands that were proposed without c, and that c was proposed without (rule V3).
func (r *rules) conflicts(s *state, c int) (commands set) {
	for x := range r.Leaders {
		if other := s.instances[x]; x != c && other.status != unproposed && !other.initial.has(c) {
			commands |= setOf(x)
		}
	}
	return commands &^ s.instances[c].initial
}

// harmless returns the commands that are decided, and do not rule out c (rule W3).
func (r *rules) harmless(s *state, c int) (commands set) {
	for x := range r.Leaders {
		if other := s.instances[x]; other.outcome == noOp || other.isCommand() && other.deps.has(c) {
			commands |= setOf(x)
		}
	}
	return commands
}

// isExcluded is rule R9, for a recovery that has these replies and knows of these conflicts.
func (r *rules) isExcluded(c int, replied, equal, conflicts set) bool {
	dissenters := replied &^ equal
	for x, leader := range r.Leaders {
		if conflicts.has(x) {
			dissenters |= setOf(leader)
		}
	}
	leader, others := r.Leaders[c], below(r.N)&^dissenters
	if replied.has(leader) {
		mayBeSaved := !r.savingCommitters(leader, others).in(replied) && r.Bug != OpenCommitsAreIgnored
		return !r.isSureQuorum(leader, others) && !mayBeSaved
	}
	return !r.isFastQuorum(leader, others)
}

// noOpQuorums calls yield with each set of replies with which a recovery can choose a no-op. It overlooks a commit of c
// that nobody has saved.
func (r *rules) noOpQuorums(s *state, c int, yield func(replied set)) {
	in, leader := s.instances[c], r.Leaders[c]
	equal := r.equalVotes(s, c)
	conflicts := r.conflicts(s, c)
	isRuledOut := false
	for x := range r.Leaders {
		other := s.instances[x]
		isRuledOut = isRuledOut || conflicts.has(x) && other.isCommand() && !other.deps.has(c) // rule W2
	}
	var committers set
	for voter := range r.N {
		if s.records[voter][c].hasCommit {
			committers |= setOf(voter)
		}
	}
	for replied := range below(r.N) + 1 {
		// A voter reports a saved commit, and the reply of the leader waits for its earlier records (rule S1).
		if !r.isSlowQuorum(replied) || replied&committers != 0 || replied.has(leader) && in.status == unsaved {
			continue
		}
		if isRuledOut || r.isExcluded(c, replied, equal, conflicts) {
			yield(replied)
		}
	}
}
