package epaxos

import "iter"

// A PreAccept can leave before its record is synced (docs/internals/protocol, rule S9). A crash may then erase an
// instance that other replicas know. This can only be one of the reserved slots after the last one in the log. A
// restarted replica does not know whether it has used them. So it skips them, and behaves as if they contained commands
// that interfere with everything.

// ReservedSlots is how many slots after the last saved one a leader can use without waiting for a save. It is part of
// the format, because a restart must skip at least as many as the previous run has reserved. A leader rarely begins
// more instances during two saves.
const ReservedSlots Slot = 32

// skipReservedSlots marks the reserved slots after the log as lost, so that they are never used again.
func (r *Replica) skipReservedSlots() {
	r.nextSlot += ReservedSlots
	r.skippedSlot = r.nextSlot - 1
}

// mayBeOwnForgottenInstance reports whether a reply can belong to a PreAccept that this replica has sent and forgotten.
func (r *Replica) mayBeOwnForgottenInstance(id InstanceID) bool {
	column, possible := r.columnOf(id)
	isOwnOldSlot := possible && column == r.column && id.Slot <= r.skippedSlot
	return isOwnOldSlot && r.lookup(id) == nil
}

// addDependencies adds the interfering instances that this replica knows, and those that it may have forgotten.
func (r *Replica) addDependencies(deps Dependencies, footprint Footprint) {
	r.index.Raise(footprint, deps)
	deps[r.column] = max(deps[r.column], r.skippedSlot)
}

// NoteConnected repeats the Recovers of this replica's old slots to a voter that has just connected. A voter only
// notices a restart when it sends something, so its first replies are lost with its old connection.
func (r *Replica) NoteConnected(id ReplicaID) {
	column, votes := r.members.Column(id)
	if !votes {
		return
	}
	for in := range r.ownInstancesBeforeRestart() {
		if in.round != nil && in.round.stage == recovering && !in.round.votes.has(column) {
			r.send(column, Recover{ID: in.id, Ballot: in.round.ballot})
		}
	}
}

// recoverSlotsBeforeRestart recovers the slots that this replica may have forgotten, and the undecided ones before
// them. Commands that depend on the skipped slots may have to wait for each of them.
func (r *Replica) recoverSlotsBeforeRestart() {
	lastSaved := r.skippedSlot - min(r.skippedSlot, ReservedSlots)
	for slot := max(lastSaved, r.decidedPrefix[r.column]) + 1; slot <= r.skippedSlot; slot++ {
		r.scheduleFetchOrRecovery(r.members.ID(r.column, slot))
	}
	for in := range r.ownInstancesBeforeRestart() {
		r.considerRecovery(in)
	}
}

// ownInstancesBeforeRestart yields this replica's instances from the first undecided one to the skipped slot.
func (r *Replica) ownInstancesBeforeRestart() iter.Seq[*instance] {
	return r.instances.between(r.column, r.decidedPrefix[r.column]+1, r.skippedSlot)
}

// notePeerSkippedSlot detects the skipped slot of a voter from its vote, deps. The sign is that the vote adds a slot of
// the voter's own column which this replica has already executed. If that slot interfered, the initial dependencies
// would have included it. The voter adds its skipped slot to every vote, so this replica includes it in later initial
// dependencies. Otherwise, the votes would always differ from them, and no command could take the fast path with this
// voter.
func (r *Replica) notePeerSkippedSlot(in *instance, from int, deps Dependencies) {
	slot := deps[from]
	isAddedByVoter := in.column == r.column && !in.initialDeps.Covers(from, slot)
	if isAddedByVoter && r.appliedPrefix.Covers(from, slot) {
		r.peers[from].skippedSlot = max(r.peers[from].skippedSlot, slot)
	}
}

func (r *Replica) addPeerSkippedSlots(initial Dependencies) {
	for column := range r.peers {
		initial[column] = max(initial[column], r.peers[column].skippedSlot)
	}
}
