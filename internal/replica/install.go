package replica

import (
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/snapshots"
	"github.com/epaxos/epaxos/internal/replica/transfer"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// A replica that is new or far behind gets the state of a peer, instead of executing all that it has missed. When
// package transfer has received all of it, this file saves it in one transaction. If it belongs to a later epoch, the
// node then drops what it has in memory, and begins that epoch.

// installReceived installs a state that has been received completely, if there is one. It is the last part of a turn,
// and appends the answers to proposals that end because of this.
func (n *Node) installReceived(answers []Answer) ([]Answer, error) {
	if !n.stateReceiver.HasCompleteState() || n.isDiskFull() || n.Saving() {
		return answers, nil
	}
	switch s, err := n.stateReceiver.Install(n.now, &n.members, n.saveReceived); {
	case err != nil:
		return answers, n.handleSaveError(err)
	case s == nil:
	case s.BeginsEpoch:
		return n.beginInstalledEpoch(s.Members, s.IsVoter, answers)
	case s.HasWrites:
		n.openState()
	}
	return answers, nil
}

// saveReceived saves a received state together with its origin, using a single transaction (rule M10).
func (n *Node) saveReceived(s *transfer.Received) error {
	origin, batch := s.Origin, s.Batch
	origin.OnProbation = n.onProbation()
	group := wire.Group{Origin: &origin, NewestRequestMillis: s.NewestRequestMillis}
	for _, p := range n.peers.All {
		if p.LogPosition.Group > 0 { // we drop unsaved positions with the old epoch, so save them here
			group.PeerPositions = append(group.PeerPositions, wire.PeerLogPosition{
				Replica: p.Replica, Incarnation: p.Incarnation, LogPosition: p.LogPosition,
			})
		}
	}
	batch.Group = wire.AppendGroup(nil, &group)
	switch {
	case s.IsVoter:
		batch.Hold = storage.HoldThis
	case n.config.Store.Held() != 0:
		// The case asks the store, and not the node: if the node had released the state but not saved that yet, the release
		// would be dropped with the old epoch.
		batch.Hold = storage.HoldNone // release the held state, because this replica no longer votes
	}
	batch.CollectEagerly = n.diskLevel != spaceAmple && batch.ChangesState()
	batch = n.bases.Prepare(batch, false)
	if err := n.config.Store.Save(batch); err != nil {
		return fmt.Errorf("install the state of replica %d: %w", origin.Replica, err)
	}
	n.noteSavedRequestTime(s.NewestRequestMillis)
	n.bases.NoteSaved(&batch)
	n.snapshots.NoteSaved(&batch)
	if batch.Adopt {
		n.snapshots.DropAll(snapshots.ErrStateReplaced)
	} else { // the revocations of snapshots only see executed commands (rule Q6), but each part of a backup checks rights
		n.snapshots.DropAllButStale(snapshots.ErrStateReplaced)
	}
	n.holdsEpochStartState = s.IsVoter
	for _, p := range n.peers.All {
		p.PositionUnsaved = false
	}
	n.compactor.addGroup(n.config.Store.LastGroup(), len(batch.Group), 0)
	if origin.OnProbation {
		n.probationGroups.add(n.config.Store.LastGroup())
	}
	return nil
}

// beginInstalledEpoch begins the epoch of an installed state. The proposals of the earlier epoch may have been executed
// in it. Only a replica that executed its end can determine this (rule M6).
func (n *Node) beginInstalledEpoch(members wire.Members, votes bool, answers []Answer) ([]Answer, error) {
	if n.isVoter() {
		for _, u := range n.epaxos.EndEpoch(n.now, n.executedAtEpochEnd) {
			for _, proposal := range u.Proposals {
				n.waiting.remove(proposal)
				if proposal&internalProposal == 0 {
					answers = append(answers, Answer{Proposal: proposal, Unknown: true})
				}
			}
		}
	}
	n.openState()
	n.hasPurged = true // the commands that this replica has skipped may include a purge
	n.previousEpoch.Drop()
	n.pendingReady, n.unsaved = epaxos.Ready{}, unsavedChanges{}
	n.hasStateAfterFirstEpoch, n.holdsEpochStartState = true, votes
	if err := n.beginEpoch(members); err != nil {
		n.fatalErr = fmt.Errorf("begin epoch %d: %w", members.Epoch, err)
		return answers, n.fatalErr
	}
	n.bases.BeginEpoch()
	n.waiting.dropInternal()
	if n.role != Learner {
		n.stateReceiver.SetOrigin(nil)
	}
	if err := n.sessions.Load(n.config.Store); err != nil {
		n.fatalErr = fmt.Errorf("read the sessions: %w", err)
		return answers, n.fatalErr
	}
	answers = append(answers, n.carryOverReads()...)
	answers = n.restartWatches(answers)
	n.maybeEndProbation()
	if !n.onProbation() {
		n.previousEpoch.Announce(n.now)
		n.deliverBuffered()
	}
	return answers, n.fatalErr // set by openState, so that a replica with another program never reports that it is ready
}
