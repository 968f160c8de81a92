package replica

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica/epochs"
	"github.com/epaxos/epaxos/replica/snapshots"
	"github.com/epaxos/epaxos/storage"
)

// Errors that wrap errNotInstallable explain why a received state cannot be used.
var errNotInstallable = errors.New("the received state cannot be installed")

// installState installs a state that has been received completely, using a single transaction (rule M10). It first
// checks the state, and whether this replica still needs it. It returns the answers to proposals that end because of
// this.
func (n *Node) installState(answers []Answer) ([]Answer, error) {
	r := &n.stateReceiver
	if r.abortIfSourceIsGone(n.now) { // the last chunk may have come before the next tick
		return answers, nil
	}
	members, err := r.receivedMembers()
	if err == nil {
		err = r.checkInstallable(&members)
	}
	_, votes, _ := members.Find(n.config.ID)
	if err == nil {
		err = n.saveReceived(votes)
	}
	switch {
	case errors.Is(err, storage.ErrChecksum):
		r.needsFullState = true
		fallthrough
	case errors.Is(err, errNotInstallable), errors.Is(err, storage.ErrBatchTooLarge):
		r.abortTransfer(n.now, err.Error())
		return answers, nil
	case err != nil:
		return answers, n.handleSaveError(err)
	}
	changed := r.progress.SinceGroup == 0 || members.Epoch != n.members.Epoch
	hasWrites := r.progress.Bytes > 0
	r.finishTransfer(n.now)
	if changed {
		return n.beginInstalledEpoch(members, votes, answers)
	}
	if hasWrites {
		n.openState()
	}
	return answers, nil
}

// receivedMembers returns the members of the received state.
func (r *stateReceiver) receivedMembers() (wire.Members, error) {
	key := epochs.StoredMembersKey()
	var encoded []byte
	if i := slices.IndexFunc(r.writes, func(w storage.Write) bool { return bytes.Equal(w.Key, key) }); i >= 0 {
		encoded = r.writes[i].Value
	}
	if r.hasStaged {
		err := r.store.ScanStaged(key[:len(key)-1], func(staged, value []byte) error {
			if bytes.Equal(staged, key) {
				encoded = bytes.Clone(value)
			}
			if bytes.Compare(staged, key) >= 0 {
				return errStopIteration
			}
			return nil
		})
		if err != nil && !errors.Is(err, errStopIteration) {
			return wire.Members{}, fmt.Errorf("read the staged state: %w", err)
		}
	}
	if encoded == nil && r.progress.SinceGroup > 0 {
		return r.epoch.members, nil
	}
	members, err := wire.DecodeMembers(encoded)
	if err == nil {
		err = members.Validate()
	}
	if err != nil {
		return members, fmt.Errorf("%w: its members: %w", errNotInstallable, err)
	}
	return members, nil
}

// checkInstallable returns an error if this replica does not need the received state, or if the replica isn't the
// member that the state describes.
func (r *stateReceiver) checkInstallable(members *wire.Members) error {
	self, votes, found := members.Find(r.self)
	learns := r.epoch.role == Learner && r.probationOver() && !votes
	switch {
	case members.HistoryID != r.epoch.members.HistoryID: // the state was staged before ForceNewEpoch began a new history
		return fmt.Errorf("%w: it belongs to history %v, and this replica to history %v",
			errNotInstallable, members.HistoryID, r.epoch.members.HistoryID)
	case members.Epoch != r.progress.Epoch:
		return fmt.Errorf("%w: it must belong to epoch %d, but belongs to epoch %d",
			errNotInstallable, r.progress.Epoch, members.Epoch)
	case members.Epoch < r.epoch.stateEpoch(), members.Epoch == r.epoch.stateEpoch() && !learns:
		return fmt.Errorf("%w: its epoch is %d, and this replica is in epoch %d",
			errNotInstallable, members.Epoch, r.epoch.stateEpoch())
	case !found && r.epoch.role == Joining:
		return fmt.Errorf("%w: replica %d is not a member of epoch %d", errNotInstallable, r.self, members.Epoch)
	case found && self.Incarnation != r.incarnation:
		return fmt.Errorf("%w: epoch %d contains incarnation %x of replica %d, but this directory has %x", errNotInstallable,
			members.Epoch, self.Incarnation, r.self, r.incarnation)
	case votes && !r.progress.EpochStart:
		return fmt.Errorf("%w: this replica votes in epoch %d, so it needs the state at the beginning of the epoch",
			errNotInstallable, members.Epoch)
	default:
		return nil
	}
}

// saveReceived saves the received state together with its origin. It returns storage.ErrChecksum unless the result is
// the state of the source.
func (n *Node) saveReceived(votes bool) error {
	r := &n.stateReceiver
	if r.hasStateOf(r.source) && r.progress.SinceGroup == r.progress.Origin.Group &&
		n.config.Store.Checksum() == r.progress.Checksum {
		return nil // the source has saved nothing since the last round of this learner
	}
	origin := r.progress.Origin
	origin.OnProbation = !n.probationOver
	group := wire.Group{Origin: &origin}
	for _, p := range n.peers.All {
		if p.LogPosition.Group > 0 { // we drop unsaved positions with the old epoch, so save them here
			group.PeerPositions = append(group.PeerPositions, wire.PeerLogPosition{
				Replica: p.Replica, Incarnation: p.Incarnation, LogPosition: p.LogPosition,
			})
		}
	}
	full := r.progress.SinceGroup == 0
	batch := storage.Batch{
		Group: wire.AppendGroup(nil, &group), Writes: r.writes, Adopt: full, Merge: r.hasStaged && !full,
		Checksum: &r.progress.Checksum,
	}
	switch {
	case votes:
		batch.Hold = storage.HoldThis
	case n.config.Store.Held() != 0:
		// Ask the store, because a release among the unsaved changes is dropped with the old epoch.
		batch.Hold = storage.HoldNone // release the held state, because this replica no longer votes
	}
	batch.CollectEagerly = n.diskLevel != spaceAmple && batch.ChangesState()
	if err := n.bases.save(batch, false); err != nil {
		return fmt.Errorf("install the state of replica %d: %w", origin.Replica, err)
	}
	n.snapshots.DropAll(snapshots.ErrStateReplaced) // their limits and revocations only see executed commands (rule Q6)
	if batch.Merge {
		n.bases.writtenBytes += r.progress.Bytes
	}
	n.holdsInitialState = votes
	for _, p := range n.peers.All {
		p.PositionUnsaved = false
	}
	n.compactor.addGroup(n.config.Store.LastGroup(), len(batch.Group), 0)
	if origin.OnProbation {
		n.probationGroups.add(n.config.Store.LastGroup())
	}
	origin.OnProbation = false
	r.origin = &origin
	return nil
}

// finishTransfer resets the receiver after a successful transfer.
func (r *stateReceiver) finishTransfer(now time.Duration) {
	r.freshAsOf, r.nextTransferAt = r.startedAt, now
	// A learner pauses between rounds, unless a peer is already in a later epoch.
	if r.epoch.role == Learner && r.peers.NewestEpoch() <= r.progress.Epoch {
		r.nextTransferAt += learnerRoundInterval
	}
	r.needsFullState, r.failedSource, r.lastError = false, 0, ""
	r.completedRounds++
	r.endTransfer(now)
}

// beginInstalledEpoch begins the epoch of an installed state. The proposals of the earlier epoch may have been executed
// in it. Only a replica that executed its end can determine this (rule M6).
func (n *Node) beginInstalledEpoch(members wire.Members, votes bool, answers []Answer) ([]Answer, error) {
	if n.core != nil {
		for _, u := range n.epaxos.EndEpoch(n.now, n.lastExecuted) {
			for _, proposal := range u.Proposals {
				n.deferred.remove(proposal)
				if proposal&internalProposal == 0 {
					answers = append(answers, Answer{Proposal: proposal, Unknown: true})
				}
			}
		}
	}
	n.openState()
	n.previousEpoch.Drop()
	n.pendingReady, n.unsaved = epaxos.Ready{}, unsavedChanges{}
	n.hasState, n.holdsInitialState, n.stateReceiver.progressAt = true, votes, n.now
	if err := n.beginEpoch(members); err != nil {
		n.fatalErr = fmt.Errorf("begin epoch %d: %w", members.Epoch, err)
		return answers, n.fatalErr
	}
	n.bases.beginEpoch()
	answers = n.deferred.beginEpoch(n.core != nil, answers)
	if n.role != Learner {
		n.stateReceiver.origin = nil
	}
	if err := n.sessions.Load(n.config.Store); err != nil {
		n.fatalErr = fmt.Errorf("read the sessions: %w", err)
		return answers, n.fatalErr
	}
	answers = append(answers, n.carryOverReads()...)
	answers = n.restartWatches(answers)
	n.maybeEndProbation()
	if n.probationOver {
		n.previousEpoch.Announce(n.now)
		n.deliverBuffered()
	}
	return answers, nil
}
