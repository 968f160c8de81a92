package epaxos

import (
	"errors"
	"fmt"
	"time"
)

// How a replica continues after a restart (docs/internals/protocol, S).

// ErrOtherMembers is returned if a record was saved with different members.
var ErrOtherMembers = errors.New("the log was written with other members")

// Restore replays a saved record. It must be called for all records in the order in which they were saved, before any
// other input.
func (r *Replica) Restore(record Record) error {
	column, possible := r.columnOf(record.ID)
	if !possible {
		return fmt.Errorf("saved record of %v does not belong to a voter of epoch %d, %v: %w",
			record.ID, r.members.Epoch, r.members.Voters, ErrOtherMembers)
	}
	if r.isTruncated(record.ID) {
		return nil // the record is obsolete, and was only kept because its log group contains one that is still needed
	}
	known := r.lookup(record.ID) != nil
	in := r.getOrCreate(record.ID, column)
	if !known {
		r.restoredInstances = append(r.restoredInstances, in)
	}
	in.phase = record.Phase
	in.promised = record.Promised
	in.accepted = record.Accepted
	in.noOp = record.NoOp
	in.deps = record.Deps
	if record.Initial != nil {
		in.initialDeps = record.Initial
	}
	if record.Command != nil {
		in.commandSaved = true
		r.learnCommand(in, record.Command)
	}
	if column == r.column {
		r.nextSlot = max(r.nextSlot, record.ID.Slot+1)
	}
	// If the record with the command has been deleted, there is a later record that contains the whole instance (rule
	// K7).
	if in.phase == Committed && (in.noOp || in.command != nil) {
		r.publishDecision(in)
	}
	return r.validateRestored(in)
}

func (r *Replica) validateRestored(in *instance) error {
	n := r.members.N()
	otherLength := func(d Dependencies) bool { return d != nil && len(d) != n }
	switch {
	case otherLength(in.deps) || otherLength(in.initialDeps):
		return fmt.Errorf("saved record of %v has dependencies for %d voters instead of %d: %w",
			in.id, max(len(in.deps), len(in.initialDeps)), n, ErrOtherMembers)
	case in.phase > Initial && in.deps == nil, in.promised.Less(in.accepted), in.promised.Number > ownBallotMax:
		return fmt.Errorf("saved record of %v breaks an invariant of instances", in.id)
	}
	return nil
}

// Restored ends the replay of saved records. Instances that have not been committed yet are recovered later, but this
// replica must not continue any of them at ballot 0. It may have sent a PreAccept or Accept with a value that has been
// lost, and a second value at the same ballot would break Agreement (rule S4).
//
// An error is returned if the records are inconsistent.
func (r *Replica) Restored(now time.Duration) error {
	r.advanceClock(now)
	for _, in := range r.restoredInstances {
		if in.phase == Committed && !in.noOp && in.command == nil {
			return fmt.Errorf("saved record of %v is committed but its command is missing", in.id)
		}
		in.progressAt = now
		r.scheduleTimeout(in)
	}
	r.restoredInstances = nil
	r.assumeGrantsWereGiven()
	if r.nextSlot > 1 && r.members.N() > 1 {
		r.skipReservedSlots()
	}
	return nil
}

// LostInstance returns an instance that this replica has proposed or executed according to its peers, but has no record
// of. The disk has then lost promises or votes, so this replica must stop voting.
func (r *Replica) LostInstance() (InstanceID, bool) {
	if highest := r.highestSlots[r.column]; highest >= r.nextSlot {
		return r.members.ID(r.column, highest), true
	}
	return r.lostInstance, !r.lostInstance.IsZero()
}
