package epaxos

import (
	"fmt"
	"slices"
	"time"
)

// Watermarks (docs/internals/protocol, K) let a replica delete the instances that every replica has executed. Thus,
// the required memory and disk space depend on what is in flight, and not on all that came before.

// watermarks contains the progress of all replicas in each column.
//
// Invariants: deletedFromTable <= truncated <= stable <= executedDurably (E) of every replica. None of them decreases.
type watermarks struct {
	stable           Dependencies // S: executed and saved by all voters (their lowest E), as far as we know
	truncated        Dependencies // G: the lowest S of all voters, as far as we know
	deletedFromTable Dependencies // deleted from the table; reaches truncated after some ticks
	sweepFloor       Dependencies // the floor when the current or last pass through the index began
	sweeping         bool         // whether a pass through the index is in progress
	sweepWeightDue   int          // the work that recent inserts require, see sweepWeightPerInsert
	indexWeight      int          // ConflictIndex.Weight after the last tick
}

func newWatermarks(n int) watermarks {
	return watermarks{
		stable: make(Dependencies, n), truncated: make(Dependencies, n),
		deletedFromTable: make(Dependencies, n), sweepFloor: make(Dependencies, n),
	}
}

// RestoreTruncated tells the replica which records were deleted before the restart. It must be called before Restore.
// Every voter has executed these instances.
func (r *Replica) RestoreTruncated(floor Dependencies) error {
	if !r.hasAllColumns(floor) {
		return fmt.Errorf("saved truncation vector %v does not fit %d voters", floor, r.members.N())
	}
	if slices.Max(floor) > peerSlotOrBallotMax {
		return fmt.Errorf("saved truncation vector %v has an impossible slot", floor)
	}
	w := &r.watermarks
	for _, vector := range []Dependencies{
		w.stable,
		w.truncated,
		w.deletedFromTable,
		w.sweepFloor,
		r.highestSlots,
		r.decidedPrefix,
		r.executedDurably,
		r.appliedPrefix,
	} {
		vector.Raise(floor)
	}
	for i := range r.peers {
		r.peers[i].executed.Raise(floor)
		r.peers[i].stable.Raise(floor)
	}
	r.nextSlot = max(r.nextSlot, floor[r.column]+1)
	r.index.Truncate(floor, 0)
	return nil
}

// raiseWatermarks recomputes stable and truncated (S and G in rule K5), and notes which peers are behind.
func (r *Replica) raiseWatermarks() {
	w := &r.watermarks
	for i := range r.peers {
		if p := &r.peers[i]; p.executed.CoversAll(r.executedDurably) {
			p.behind = false
		} else if !p.behind {
			p.behind, p.behindSince = true, r.now
		}
	}
	for column := range w.stable {
		executed := r.executedDurably[column]
		for i := range r.peers {
			if i != r.column {
				executed = min(executed, r.peers[i].executed[column])
			}
		}
		w.stable[column] = max(w.stable[column], executed)
		stable := w.stable[column]
		for i := range r.peers {
			if i != r.column {
				stable = min(stable, r.peers[i].stable[column])
			}
		}
		w.truncated[column] = max(w.truncated[column], stable)
	}
}

// truncate deletes instances up to the truncated watermark from the table and the index, in small steps (rule K3).
func (r *Replica) truncate() {
	w := &r.watermarks
	left := truncateInstancesMax
	for column := range w.deletedFromTable {
		for ; w.deletedFromTable[column] < w.truncated[column] && left > 0; left-- {
			slot := w.deletedFromTable[column] + 1
			in := r.instances.at(column, slot)
			if in == nil || in.phase != Committed {
				panic(fmt.Sprintf("invariant: %v is truncated, but not committed", r.members.ID(column, slot)))
			}
			r.retainedBytes -= instanceOverheadBytes + in.command.retainedBytes()
			r.instances.drop(column, slot)
			w.deletedFromTable[column] = slot
			r.stats.Truncated++
		}
	}
	if !w.sweeping && !w.sweepFloor.Equal(w.truncated) {
		w.sweeping = true
		copy(w.sweepFloor, w.truncated)
	}
	weight := r.index.Weight()
	w.sweepWeightDue += sweepWeightPerInsert * (weight - w.indexWeight)
	part := w.sweepWeightDue / sweepWeightPerInsert
	w.sweepWeightDue -= part
	if w.sweeping {
		w.sweeping = !r.index.Truncate(w.truncated, sweepWeightMin+max(weight/ticksPerIndexSweep, part))
	}
	w.indexWeight = r.index.Weight()
}

// truncationDone reports whether there is nothing left to delete.
func (w *watermarks) truncationDone() bool {
	return !w.sweeping && w.sweepFloor.Equal(w.truncated) && w.deletedFromTable.Equal(w.truncated)
}

// isTruncated reports whether this replica has deleted the instance. This implies that every voter has executed it.
func (r *Replica) isTruncated(id InstanceID) bool {
	column, votes := r.members.Column(id.Replica)
	isOfThisEpoch := votes && id.Epoch == r.members.Epoch && id.Slot != 0
	return isOfThisEpoch && r.deletedFromTable.Covers(column, id.Slot)
}

// isStable reports whether all voters have executed an instance of this epoch.
func (r *Replica) isStable(id InstanceID) bool {
	column, votes := r.members.Column(id.Replica)
	return votes && r.stable.Covers(column, id.Slot)
}

// replyTruncated handles messages about a deleted instance. They must not create it again, because a recovery could
// no longer find its decision (rule K6).
func (r *Replica) replyTruncated(from int, message Message) {
	switch message.(type) {
	case PreAccept, Accept, Recover, Validate:
		r.send(from, Truncated{ID: InstanceOf(message)})
	}
}

// onTruncated is called when a peer reports that it has deleted an instance. Usually, the instance has been executed
// here as well. If it hasn't, our disk must have lost data, and we must stop voting. Since a single voter may be wrong,
// this requires the same report from all unsuspected voters.
func (r *Replica) onTruncated(from int, m Truncated) bool {
	column, possible := r.columnOf(m.ID)
	if !possible {
		return false
	}
	if !r.highestSlots.Covers(column, m.ID.Slot) {
		return false // this replica cannot have sent a request for an unknown instance
	}
	if r.executedDurably.Covers(column, m.ID.Slot) {
		return true
	}
	known := r.dataLossReportedBy.has(from)
	r.dataLossReportedBy = r.dataLossReportedBy.with(from)
	if r.unsuspectedVoters()&^r.dataLossReportedBy.with(r.column) != 0 {
		if !known {
			r.broadcast(r.dataLossReportedBy, Fetch{IDs: []InstanceID{m.ID}})
		}
		return true
	}
	r.lostInstance = m.ID
	return true
}

// Watermarks contains the progress of the replicas, as far as it has been reported to one of them. All vectors are
// prefixes by column.
type Watermarks struct {
	Executed  Dependencies // E: executed and saved by this replica
	Stable    Dependencies // S: executed and saved by every voter
	Truncated Dependencies // G: S of every voter is at least this; instances up to here may be deleted
	Lags      []Lag        // lags of the other voters, by column
}

// Lag describes how far a voter is behind this replica. Instances cannot be deleted while a voter still needs them.
type Lag struct {
	Replica   ReplicaID
	Instances uint64        // executed by this replica, and not by the voter as far as we know
	Duration  time.Duration // since its last reported progress
}

// Watermarks returns a copy of the watermarks.
func (r *Replica) Watermarks() Watermarks {
	w := Watermarks{
		Executed: r.executedDurably.Clone(), Stable: r.stable.Clone(), Truncated: r.truncated.Clone(),
	}
	for i, id := range r.members.Voters {
		if i == r.column {
			continue
		}
		lag := Lag{Replica: id}
		for column, slot := range r.executedDurably {
			lag.Instances += uint64(slot - min(slot, r.peers[i].executed[column]))
		}
		if lag.Instances > 0 {
			lag.Duration = r.now - r.peers[i].behindSince
		}
		w.Lags = append(w.Lags, lag)
	}
	return w
}

// TruncatedSlots returns the truncation vector G without copying it. The result is valid until the next input and must
// not be changed.
func (r *Replica) TruncatedSlots() Dependencies { return r.truncated }

// Stable returns the vector S without copying it. The result is valid until the next input and must not be changed.
func (r *Replica) Stable() Dependencies { return r.stable }

// The approximate memory of an instance, a request, and an access with its entry in the conflict index.
const (
	instanceOverheadBytes = 400
	requestOverheadBytes  = 130
	accessOverheadBytes   = 250
)

// retainedBytes estimates the memory of a command, which may be nil.
func (c *Command) retainedBytes() int {
	if c == nil {
		return 0
	}
	// We add an eighth, because the allocator rounds up.
	return c.Size()*9/8 + len(c.Requests)*requestOverheadBytes + len(c.Footprint)*accessOverheadBytes
}

// RetainedBytes estimates the memory of the instances that have not been truncated. It grows while a voter is behind.
func (r *Replica) RetainedBytes() int { return r.retainedBytes }

// RewriteRecord saves the complete state of an instance again, so that its older records can be deleted. It returns
// false if the instance has been deleted and doesn't need a record.
func (r *Replica) RewriteRecord(id InstanceID) bool {
	in := r.lookup(id)
	if in == nil {
		return false
	}
	in.commandSaved = false
	r.queueRecord(in, true)
	return true
}
