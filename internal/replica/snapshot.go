package replica

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/snapshots"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// A snapshot lets a client read the state of one moment in many requests, for example for a backup. It is a command, so
// all replicas agree on that moment. A replica that executes it saves its state, and has the store keep that readable.
// This file does so, and serves the reads. Package snapshots decides how long the state is kept.

// controlKindOf returns the kind of a control request. It returns 0 for a Reconfigure, which is slow to decode, and for
// other requests.
func controlKindOf(request *epaxos.Request, f epaxos.Footprint) wire.ControlKind {
	if !f.IsControl() || f.EndsEpoch() {
		return 0
	}
	if c, err := wire.DecodeControl(request.Payload); err == nil {
		return c.Kind
	}
	return 0
}

func createsSnapshot(request *epaxos.Request, f epaxos.Footprint) bool {
	return controlKindOf(request, f) == wire.ControlSnapshot
}

// snapshotFootprint returns the footprint of a restricted user's snapshot: a read of the user's prefixes. If it
// interfered with everything, all other users would wait for the commands of this one (rule Q5).
func snapshotFootprint(u *wire.User) epaxos.Footprint {
	f := epaxos.Footprint{{Mode: epaxos.Read, Space: epaxos.SpaceControl}}
	for _, prefix := range slices.Concat(u.Read, u.Write) {
		f = append(f, epaxos.Access{Mode: epaxos.Read, Range: true, Key: prefix, End: wire.PrefixEnd(prefix)})
	}
	return f
}

// ExtendSnapshot keeps a snapshot for at least ttl from now, or drops it if ttl is 0. It returns an error if this
// replica does not have the snapshot.
func (n *Node) ExtendSnapshot(now time.Duration, id epaxos.InstanceID, ttl time.Duration) error {
	n.advanceClock(now)
	return n.snapshots.Extend(n.now, id, ttl)
}

// SavedBytes returns how much this node has saved since its start. The store cannot free what is saved while an
// Answer.Snapshot is open.
func (n *Node) SavedBytes() uint64 { return n.snapshots.SavedBytes() }

// globalFootprint is a footprint that interferes with all commands.
var globalFootprint = epaxos.Footprint{{Mode: epaxos.Everything}}

// setSnapshotReadPoint lets a read wait until this replica has executed the snapshot.
func (e *epoch) setSnapshotReadPoint(now time.Duration, r *pendingRead) error {
	r.hasReadPoint, r.startedAt = true, now
	if r.Snapshot.Epoch > e.members.Epoch {
		return ErrBehind
	}
	column, votes := e.membership.Column(r.Snapshot.Replica)
	if !e.isVoter() || !votes || r.Snapshot.Epoch < e.members.Epoch {
		return nil // there is nothing to wait for
	}
	r.Token = wire.ReadToken{Epoch: r.Snapshot.Epoch, Deps: make(epaxos.Dependencies, e.membership.N())}
	r.Token.Deps[column] = r.Snapshot.Slot
	return nil
}

// prepareSnapshotRead returns the answer to a read of a snapshot. If ready is false, the read has to wait.
func (n *Node) prepareSnapshotRead(r *pendingRead) (answer Answer, ready bool) {
	answer = Answer{Proposal: r.Proposal, readsSnapshot: true}
	_, _, pinned := n.snapshots.Lookup(r.Snapshot)
	switch {
	case pinned:
		answer.SnapshotErr = n.checkSnapshotShows(r)
		if answer.SnapshotErr == nil {
			n.openPinnedState(r.Snapshot, &answer)
		}
	case n.hasPassedSnapshot(r):
		answer.SnapshotErr = n.snapshots.DropReason(r.Snapshot)
	case n.now-r.startedAt >= snapshotReadTimeout, n.CatchingUp():
		answer.SnapshotErr = snapshots.ErrNotExecuted
	default:
		return answer, false
	}
	return answer, true
}

// checkSnapshotShows returns an error unless the pinned snapshot of a read may show its keys. A backup reads all keys,
// but one that has begun before a purge continues (rule H18).
func (n *Node) checkSnapshotShows(r *pendingRead) error {
	if err := n.snapshots.CheckContains(r.Snapshot, r.User, r.Footprint); err != nil {
		return err
	}
	keys := r.Footprint
	if beginsBackup := len(keys) == 0 && len(r.Payload) == 0; beginsBackup {
		keys = epaxos.Footprint{{Mode: epaxos.Read, Range: true}}
	}
	return n.snapshots.CheckNotPurged(r.Snapshot, keys)
}

// openPinnedState adds the state of a pinned snapshot to an answer.
func (n *Node) openPinnedState(id epaxos.InstanceID, answer *Answer) {
	group, _, _ := n.snapshots.Lookup(id)
	opened, err := n.config.Store.At(group)
	if err != nil {
		if !errors.Is(err, storage.ErrGone) {
			n.fatalErr = fmt.Errorf("read snapshot %v: %w", id, err)
		}
		answer.SnapshotErr = fmt.Errorf("%w: %w", snapshots.ErrGone, err)
		return
	}
	answer.Snapshot, answer.SnapshotChecksum = opened, n.snapshots.StateChecksum(id)
}

// hasPassedSnapshot reports whether this replica has executed so far that it would have the snapshot of a read by now.
// If it lacks the snapshot, waiting is then useless.
func (n *Node) hasPassedSnapshot(r *pendingRead) bool {
	if n.fromEarlierEpoch(r.Token) {
		return true
	}
	return n.graph.IsExecuted(r.Snapshot) || n.graph.ConflictsExecuted(globalFootprint, r.Token.Deps)
}

// pinSnapshot saves and pins the state if the last command was a snapshot (rule Q6).
func (n *Node) pinSnapshot() error {
	switch {
	case !n.snapshots.HasPending(), n.isEpochEnding():
	case !n.maySave():
		n.snapshots.DropPending(snapshots.ErrProbation)
	default:
		n.takeReady()
		if err := n.flush(true); err != nil {
			return n.handleSaveError(err)
		}
		n.snapshots.PinPending(n.now)
	}
	return nil
}
