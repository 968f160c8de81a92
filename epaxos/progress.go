package epaxos

import "time"

// Progress is what this replica knows about an instance, for operators.
type Progress struct {
	ID            InstanceID
	Command       *Command      // nil if unknown
	KnownAt       time.Duration // since when this replica knows the instance
	CommittedAt   time.Duration // since when this replica knows the decision, or 0
	RecoveredBy   ReplicaID     // the replica that has continued after the command leader, or 0
	Leads         bool          // whether this replica leads the current attempt to commit the instance
	MissingVotes  []ReplicaID   // voters that have not responded in this attempt
	AwaitedReader ReplicaID     // the local reader that the attempt waits for although it has a quorum, or 0
}

// Progress returns what this replica knows about an instance. It returns false if it knows nothing, or has deleted it.
func (r *Replica) Progress(id InstanceID) (Progress, bool) {
	in := r.lookup(id)
	if in == nil {
		return Progress{}, false
	}
	p := Progress{
		ID: id, Command: in.command, KnownAt: in.knownAt, RecoveredBy: in.promised.Replica,
	}
	if in.phase == Committed {
		p.CommittedAt, p.RecoveredBy = max(in.progressAt, 1), in.accepted.Replica
	}
	if in.round != nil {
		p.Leads, p.AwaitedReader = true, in.round.readerWait.reader
		for column, voter := range r.members.Voters {
			if column != r.column && !in.round.votes.has(column) {
				p.MissingVotes = append(p.MissingVotes, voter)
			}
		}
	}
	return p, true
}

// UnexecutedConflicts returns the known instances that interfere with a footprint and that this replica has not
// executed.
func (r *Replica) UnexecutedConflicts(f Footprint) []InstanceID {
	var all []InstanceID
	for _, p := range r.index.Above(f, r.appliedPrefix) {
		if in := r.instances.at(p.Column, p.Slot); in != nil && !in.executed {
			all = append(all, in.id)
		}
	}
	return all
}

// DelayedBy returns the limit that delays a request which was not proposed yet, or 0.
func (r *Replica) DelayedBy(id ProposalID) Limit {
	if p := r.admission.cancellable[id]; p != nil {
		return delayingLimit(p)
	}
	return 0
}
