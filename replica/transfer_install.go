package replica

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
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
	members, err := n.stateReceiver.verifyReceived()
	if err == nil {
		err = n.stateReceiver.checkInstallable(&members)
	}
	switch {
	case errors.Is(err, errStopIteration):
		return answers, nil
	case errors.Is(err, errNotInstallable):
		n.stateReceiver.abortTransfer(n.now, err.Error())
		return answers, nil
	}
	if err != nil {
		n.fatalErr = err
		return answers, err
	}
	_, votes, _ := members.Find(n.config.ID)
	full, changed := r.baseGroup == 0, r.baseGroup == 0 || members.Epoch != n.members.Epoch
	if full || len(r.writes) > 0 {
		if err := n.saveReceived(votes); err != nil {
			return answers, n.handleSaveError(err)
		}
	}
	n.stateReceiver.finishTransfer(n.now)
	if changed {
		return n.beginInstalledEpoch(members, votes, answers)
	}
	n.openState()
	return answers, nil
}

// verifyProgress is the part of a staged state that has been verified. Since the state may be large, each turn verifies
// only a part of it.
type verifyProgress struct {
	lastKey        []byte
	checksum       uint64
	encodedMembers []byte
}

// verifyChunksPerTurn is the part of a staged state to be verified in one turn, in chunks. By default, this is 8 MiB.
const verifyChunksPerTurn = 32

// verifyReceived verifies the received state and returns the members that it contains. It returns errStopIteration if
// it must be continued in the next turn.
func (r *stateReceiver) verifyReceived() (wire.Members, error) {
	for _, w := range r.writes {
		r.verified.captureMembers(w)
	}
	if r.baseGroup > 0 && r.verified.encodedMembers == nil {
		return r.epoch.members, nil
	}
	if r.baseGroup == 0 {
		if err := r.verifyStaged(); err != nil {
			return wire.Members{}, err
		}
	}
	members, err := wire.DecodeMembers(r.verified.encodedMembers)
	if err == nil {
		err = members.Validate()
	}
	if err != nil {
		return members, fmt.Errorf("%w: its members: %w", errNotInstallable, err)
	}
	return members, nil
}

func (c *verifyProgress) captureMembers(w storage.Write) {
	if len(w.Key) == 1+len(membersKey) && w.Key[0] == byte(epaxos.SpaceControl) && string(w.Key[1:]) == membersKey {
		c.encodedMembers = bytes.Clone(w.Value)
	}
}

// verifyStaged reads the next part of the staged state. At the end, the checksum is compared with that of the source.
func (r *stateReceiver) verifyStaged() error {
	note, c, size := &r.staging, &r.verified, 0
	if c.lastKey == nil {
		c.checksum = initialChecksum(0, note.Origin.Group, note.Epoch, note.EpochStart)
	}
	err := r.store.ScanStaged(c.lastKey, func(key, value []byte) error {
		if size >= verifyChunksPerTurn*r.chunkBytes {
			return errStopIteration
		}
		w := storage.Write{Key: key, Value: value}
		c.checksum, c.lastKey = extendChecksum(c.checksum, epaxos.StateWrite(w)), append(c.lastKey[:0], key...)
		c.captureMembers(w)
		size += len(key) + len(value)
		return nil
	})
	switch {
	case errors.Is(err, errStopIteration):
		return errStopIteration
	case err != nil:
		return fmt.Errorf("read the staged state: %w", err)
	case finalChecksum(c.checksum) != note.Checksum:
		return fmt.Errorf("%w: the staged state differs from the one that replica %d has sent",
			errNotInstallable, note.Origin.Replica)
	default:
		return nil
	}
}

// checkInstallable returns an error if this replica does not need the received state, or if the replica isn't the
// member that the state describes.
func (r *stateReceiver) checkInstallable(members *wire.Members) error {
	self, votes, found := members.Find(r.self)
	learns := r.epoch.role == Learner && r.probationOver() && !votes
	switch {
	case members.Epoch != r.staging.Epoch:
		return fmt.Errorf("%w: it must belong to epoch %d, but belongs to epoch %d",
			errNotInstallable, r.staging.Epoch, members.Epoch)
	case members.Epoch < r.epoch.stateEpoch(), members.Epoch == r.epoch.stateEpoch() && !learns:
		return fmt.Errorf("%w: its epoch is %d, and this replica is in epoch %d",
			errNotInstallable, members.Epoch, r.epoch.stateEpoch())
	case !r.probationOver() && r.installedOnProbation:
		return fmt.Errorf("%w: this replica is still on probation and has already installed one", errNotInstallable)
	case !found && r.epoch.role == Joining:
		return fmt.Errorf("%w: replica %d is not a member of epoch %d", errNotInstallable, r.self, members.Epoch)
	case found && self.Incarnation != r.incarnation:
		return fmt.Errorf("%w: epoch %d contains incarnation %x of replica %d, but this directory has %x", errNotInstallable,
			members.Epoch, self.Incarnation, r.self, r.incarnation)
	case votes && !r.staging.EpochStart:
		return fmt.Errorf("%w: this replica votes in epoch %d, so it needs the state at the beginning of the epoch",
			errNotInstallable, members.Epoch)
	default:
		return nil
	}
}

// saveReceived saves the received state together with its origin.
func (n *Node) saveReceived(votes bool) error {
	r := &n.stateReceiver
	origin := r.staging.Origin
	origin.OnProbation = !n.probationOver
	group := wire.Group{Origin: &origin}
	for _, p := range n.peers.all {
		if p.logPosition.Group > 0 { // we drop unsaved positions with the old epoch, so save them here
			group.PeerPositions = append(group.PeerPositions, wire.PeerPosition{
				Replica: p.Replica, Incarnation: p.Incarnation, Position: p.logPosition,
			})
		}
	}
	batch := storage.Batch{Group: wire.AppendGroup(nil, &group), Writes: r.writes, Adopt: r.baseGroup == 0}
	switch {
	case votes:
		batch.Hold = storage.HoldThis
	case n.holdsInitialState:
		batch.Hold = storage.HoldNone // this replica no longer votes
	}
	if batch.Adopt {
		n.stateSender.releaseRecipients(n.now, true)
		n.snapshots.DropAll(snapshots.ErrStateReplaced)
	}
	if err := n.config.Store.Save(batch); err != nil {
		return fmt.Errorf("install the state of replica %d: %w", origin.Replica, err)
	}
	n.holdsInitialState = votes
	for _, p := range n.peers.all {
		p.positionUnsaved = false
	}
	n.compactor.addGroup(n.config.Store.LastGroup(), len(batch.Group), 0)
	r.installedOnProbation = origin.OnProbation
	origin.OnProbation = false
	r.origin = &origin
	return nil
}

// finishTransfer resets the receiver after a successful transfer.
func (r *stateReceiver) finishTransfer(now time.Duration) {
	r.freshAsOf, r.endedAt = r.startedAt, now
	r.nextTransferAt = now + min(max(learnerRoundInterval, roundPauseFactor*(now-r.startedAt)), learnerRoundIntervalMax)
	if r.baseGroup == 0 || r.staging.EpochStart || r.peers.newestEpoch() > r.staging.Epoch { // more changes are waiting
		r.nextTransferAt = now
	}
	r.source, r.baseGroup, r.staging, r.stateChosen, r.awaitingChunk = 0, 0, wire.StagingProgress{}, false, false
	r.writes, r.writeBytes, r.hasStaged, r.verified = nil, 0, false, verifyProgress{}
	r.needsFullState, r.failedSource, r.lastError = false, 0, ""
	r.completedRounds++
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
	n.pendingReady, n.previousEpoch = epaxos.Ready{}, previousEpoch{}
	n.unsaved = unsavedChanges{}
	n.hasState, n.holdsInitialState, n.stateReceiver.progressAt = true, votes, n.now
	if err := n.beginEpoch(members); err != nil {
		n.fatalErr = fmt.Errorf("begin epoch %d: %w", members.Epoch, err)
		return answers, n.fatalErr
	}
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
		for _, p := range n.peers.all {
			n.sendEnded(p, false)
		}
		n.deliverBuffered()
	}
	return answers, nil
}
