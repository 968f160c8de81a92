package epaxos

// The slow path: Figure 1, lines 20-34 (docs/internals/protocol, A). Recoveries also use it.

// startAccept sends Accept for a value at a ballot that this replica owns. It must not be called more than once per
// round, because at most one value can be proposed at a ballot (rule A3).
func (r *Replica) startAccept(in *instance, ballot Ballot, value Value, deps Dependencies) {
	previous := in.round
	in.round = &round{
		stage: accepting, ballot: ballot, sentAt: r.now, startedAt: r.now,
		votes: columnSet(0).with(r.column), lastVoter: r.id, value: value, deps: deps,
	}
	r.recordOwnAcceptVote(in, ballot, value, deps)
	r.noteGrantsOfVote(in.round, r.runningGrants(in))
	for to := range r.peers {
		m := Accept{ID: in.id, Ballot: ballot, Value: value, Deps: deps}
		if previous.sharedCommandWith(to) {
			m.Value = value.withoutLargeCommand()
		}
		if to != r.column {
			r.send(to, m)
		}
	}
	r.concludeAccept(in)
}

// sharedCommandWith reports whether this round has sent the command to a voter, or has received the command from that
// voter.
func (o *round) sharedCommandWith(column int) bool {
	if o.stage == preAccepting || o.validationQuorum.has(column) {
		return true
	}
	reply := o.replies[column]
	return reply != nil && reply.Value.Kind == Full
}

// recordOwnAcceptVote records the vote of this replica.
func (r *Replica) recordOwnAcceptVote(in *instance, ballot Ballot, value Value, deps Dependencies) {
	if value.Command != nil {
		r.learnCommand(in, value.Command)
	}
	in.promised, in.accepted = ballot, ballot
	in.noOp = value.Kind == NoOp
	in.deps = deps
	in.phase = Accepted
	r.queueRecord(in, true)
}

func (r *Replica) onAccept(from int, m Accept) bool {
	column, possible := r.columnOf(m.ID)
	isWellFormed := possible && r.hasAllColumns(m.Deps) && m.Value.isValid()
	if !isWellFormed || !r.ownsBallot(from, m.Ballot, column) {
		return false
	}
	in := r.getOrCreate(m.ID, column)
	value, complete := in.valueWithCommand(m.Value)
	switch {
	case in.phase == Committed:
		r.sendDecision(from, in, in.value().withoutLargeCommand())
	case m.Ballot.Less(in.promised):
		r.send(from, Refusal{ID: m.ID, Promised: in.promised})
	case in.phase == Accepted && in.accepted == m.Ballot:
		r.send(from, AcceptReply{ID: m.ID, Ballot: m.Ballot, Grants: r.runningGrants(in)})
	case !complete:
		// This replica lacks the command, so it cannot vote yet. The sender includes the command when it repeats the Accept
		// (rule A4).
		r.scheduleTimeout(in)
	default:
		r.abandonRoundBelow(in, m.Ballot)
		r.recordOwnAcceptVote(in, m.Ballot, value, m.Deps)
		in.progressAt = r.now
		r.send(from, AcceptReply{ID: m.ID, Ballot: m.Ballot, Grants: r.runningGrants(in)})
		r.scheduleTimeout(in)
	}
	return true
}

func (r *Replica) onAcceptReply(from int, m AcceptReply) bool {
	in := r.lookup(m.ID)
	if in == nil || !r.validGrants(m.Grants) {
		return false
	}
	round := in.round
	isForThisRound := round != nil && round.stage == accepting && round.ballot == m.Ballot
	if !isForThisRound || round.votes.has(from) {
		return true
	}
	if round.value.Kind == Full {
		in.knownBy = in.knownBy.with(from)
	}
	r.noteGrantsOfVote(round, m.Grants)
	round.votes = round.votes.with(from)
	round.lastVoter = r.members.Voters[from]
	r.concludeAccept(in)
	return true
}

func (r *Replica) concludeAccept(in *instance) {
	round := in.round
	if round.votes.count() >= r.members.SlowQuorum() && !r.awaitsReaders(in) {
		r.commitAndBroadcast(in, round.ballot, round.value, round.deps)
	}
}

// isComplete reports whether the value can be accepted without having to fetch the command.
func (v Value) isComplete() bool {
	if v.Command == nil {
		return v.Kind == NoOp
	}
	return v.Kind == Full
}

func (v Value) isValid() bool { return v.isComplete() || v == Value{Kind: Known} }

// ownsBallot reports whether a voter is allowed to lead an instance of the column at this ballot.
func (r *Replica) ownsBallot(from int, ballot Ballot, column int) bool {
	if ballot.IsZero() {
		return from == column
	}
	return ballot.Replica == r.members.Voters[from] && ballot.Number <= peerSlotOrBallotMax
}

// abandonRoundBelow ends the round of this replica if another replica is using a higher ballot.
func (r *Replica) abandonRoundBelow(in *instance, ballot Ballot) {
	if in.round != nil && in.round.ballot.Less(ballot) {
		in.round = nil
		in.backOffUntil = r.now + r.recoveryBackOff()
	}
}
