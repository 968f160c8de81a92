package epaxos

// The fast path at ballot 0: Figure 1, lines 8-20 of "Making Democracy Work" (docs/internals/protocol.md, P).

// leadCommand starts a new instance for the command. The initial dependencies must be computed for all keys in the same
// step in which the command is inserted into the index. Otherwise, two commands of this replica could both be committed
// without depending on each other.
func (r *Replica) leadCommand(command *Command, proposals []ProposalID, limit Limit) {
	if highest := r.highestSlots[r.column]; highest >= r.nextSlot {
		r.lostInstance = r.members.ID(r.column, highest) // keep the evidence of data loss, which the new slot would hide
	}
	id := InstanceID{Epoch: r.members.Epoch, Replica: r.id, Slot: r.nextSlot}
	r.nextSlot++
	in := r.getOrCreate(id, r.column)
	in.initialDeps = make(Dependencies, r.members.N())
	r.addDependencies(in.initialDeps, command.Footprint)
	// A voter that has deleted instances adds its whole truncated vector (G) to its vote (rule K2). Our stable vector (S)
	// is at least as high. If these slots were not included in the initial dependencies, the replies would differ and the
	// instance could not be committed on the fast path.
	in.initialDeps.Raise(r.stable)
	r.addPeerSkippedSlots(in.initialDeps)
	in.deps = in.initialDeps
	in.phase = PreAccepted
	in.proposals, in.led = proposals, true
	r.admission.inFlightCount++
	r.learnCommand(in, command)
	r.queueRecord(in, true)
	r.stats.Led++
	r.ready.Proposed = append(r.ready.Proposed, Proposed{ID: id, Proposals: proposals, Limit: limit})

	in.round = &round{
		stage: preAccepting, sentAt: r.now, startedAt: r.now,
		votes: columnSet(0).with(r.column), lastVoter: r.id, depsUnion: in.initialDeps.Clone(), matchingVotes: 1,
	}
	r.countGrants(in.round, r.runningGrants(in))
	r.broadcast(0, PreAccept{ID: id, Command: command, Initial: in.initialDeps, Senders: r.senders(proposals)})
	if id.Slot == r.earlySlot {
		r.ready.EarlySlot = id.Slot
	}
	r.scheduleTimeout(in)
	r.concludePreAccept(in)
}

func (r *Replica) onPreAccept(from int, m PreAccept) bool {
	column, possible := r.columnOf(m.ID)
	if !possible || from != column || m.Command == nil || !r.validVector(m.Initial) ||
		m.Initial[column] >= m.ID.Slot {
		return false
	}
	in := r.getOrCreate(m.ID, column)
	switch {
	case in.phase == Committed:
		r.sendDecision(from, in, in.value().abbreviated())
	case in.earlyCommit != nil:
		commit := *in.earlyCommit
		in.earlyCommit, commit.Value = nil, Value{Kind: Full, Command: m.Command}
		return r.onCommit(from, commit)
	case !in.promised.IsZero():
		r.send(from, Refusal{ID: m.ID, Promised: in.promised})
	case in.phase == PreAccepted:
		r.send(from, PreAcceptReply{ID: m.ID, Deps: in.deps, Grants: r.runningGrants(in)})
	case in.phase == Initial:
		in.initialDeps = m.Initial
		in.deps = m.Initial.Clone()
		r.addDependencies(in.deps, m.Command.Footprint)
		in.deps.Raise(r.truncated) // the index may no longer contain these instances (rule K2)
		// Use the slot of the leader for its own column. It includes all earlier instances of the column, and later ones must
		// never be dependencies. Without this line, an instance could depend on later ones of its column or on itself if
		// PreAccepts arrive in a different order (rule D2).
		in.deps[in.column] = m.Initial[in.column]
		in.phase = PreAccepted
		conflict := !in.deps.Equal(m.Initial)
		r.homes.observeCommand(r.now, m.Command, column, r.members.columnsOf(m.Senders), conflict)
		r.learnCommand(in, m.Command)
		r.queueRecord(in, true)
		r.send(from, PreAcceptReply{ID: m.ID, Deps: in.deps, Grants: r.runningGrants(in)})
		r.scheduleTimeout(in)
	}
	return true
}

func (r *Replica) onPreAcceptReply(from int, m PreAcceptReply) bool {
	if !r.validVector(m.Deps) || !r.validGrants(m.Grants) {
		return false
	}
	in := r.lookup(m.ID)
	if in == nil {
		return r.mayBeLost(m.ID)
	}
	r.notePeerSkippedSlot(in, from, m.Deps)
	in.knownBy = in.knownBy.with(from)
	round := in.round
	if round == nil || round.stage != preAccepting || round.votes.has(from) {
		r.resumeAfterReaders(in)
		return true
	}
	if !m.Deps.CoversAll(in.initialDeps) || m.Deps[in.column] != in.initialDeps[in.column] {
		return false
	}
	round.votes = round.votes.with(from)
	round.lastVoter = r.members.Voters[from]
	round.depsUnion.Raise(m.Deps)
	r.countGrants(round, m.Grants)
	if m.Deps.Equal(in.initialDeps) {
		round.matchingVotes++
	}
	r.concludePreAccept(in)
	return true
}

// concludePreAccept commits on the fast path when a fast quorum has reported exactly the initial dependencies. If
// this is no longer possible, it takes the slow path (rule P4).
func (r *Replica) concludePreAccept(in *instance) {
	round := in.round
	switch {
	case round.matchingVotes >= r.members.FastQuorum():
		if !r.awaitsReaders(in) {
			r.stats.FastCommits++
			r.decide(in, Ballot{}, in.value(), in.initialDeps)
		}
	case round.votes.count() < r.members.SlowQuorum():
	case round.matchingVotes+r.outstandingVoters(round.votes|round.refusals) < r.members.FastQuorum():
		r.takeSlowPath(in)
	default:
		r.awaitFastQuorum(in)
	}
}

// awaitFastQuorum waits for a fast quorum when an instance already has a slow quorum. It waits no longer than
// FastPathWait, and no longer than the second round trip would take, which is about as long as the first one.
//
// It does not wait if a reply differs, because the other voters have probably seen the same interfering command.
// Waiting would put only 1 to 2 % more commands on the fast path, and double the tail latency under contention.
func (r *Replica) awaitFastQuorum(in *instance) {
	round := in.round
	if round.matchingVotes < round.votes.count() {
		r.takeSlowPath(in)
		return
	}
	if round.fastDeadline == 0 {
		round.fastDeadline = r.now + min(r.timing.FastPathWait, r.now-round.startedAt)
		r.awaitingFastQuorum = append(r.awaitingFastQuorum, in)
	}
}

// outstandingVoters returns the number of voters outside the set that may still respond.
func (r *Replica) outstandingVoters(votes columnSet) int {
	count := 0
	for column := range r.peers {
		if !votes.has(column) && !r.peers[column].suspected {
			count++
		}
	}
	return count
}

func (r *Replica) takeSlowPath(in *instance) {
	r.stats.SlowCommits++
	in.disputed = in.round.matchingVotes < in.round.votes.count()
	r.startAccept(in, Ballot{}, in.value(), in.round.depsUnion)
}

// expireFastQuorumWaits takes the slow path for instances that have been waiting for a fast quorum for too long.
func (r *Replica) expireFastQuorumWaits() {
	kept := r.awaitingFastQuorum[:0]
	for _, in := range r.awaitingFastQuorum {
		round := in.round
		if round == nil || round.stage != preAccepting || in.isWaitingForReaders() {
			continue
		}
		if r.outstandingVoters(round.votes|round.refusals)+round.matchingVotes < r.members.FastQuorum() ||
			r.now >= round.fastDeadline {
			r.takeSlowPath(in)
			continue
		}
		kept = append(kept, in)
	}
	clear(r.awaitingFastQuorum[len(kept):])
	r.awaitingFastQuorum = kept
}
