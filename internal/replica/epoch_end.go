package replica

import (
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/epochs"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// An epoch ends when a replica executes a valid Reconfigure, the command that contains the next members. The replica
// saves its state, begins the next epoch, and proposes its unfinished commands again there. For a while, it keeps the
// old decisions and this state for peers that are behind.
//
// A voter also ends an epoch without changing the members, to free what it has kept for a voter that is down. That is a
// renewal (rules M2 to M9 and M16 of docs/internals/protocol).

// markEpochEnd is markExecuted for a Reconfigure that ends the epoch. No further command of this epoch is executed, not
// even one in the same cycle of dependencies (rule M3).
func (n *Node) markEpochEnd() {
	n.executedAtEpochEnd = n.graph.TakeExecuted()
	n.addToJournal(n.executedAtEpochEnd...)
	n.unsaved.executed = append(n.unsaved.executed, n.executedAtEpochEnd...)
	n.unsaved.holdAction = storage.HoldThis // the store must keep the state at the end of the epoch (rule M9)
	n.unsaved.markDirty(n.now)
	n.compactor.plan = nil // the next epoch needs no record of this one, so a new plan can delete more
}

// endEpoch saves the executed commands together with the new members, and begins their epoch. If the disk is full, the
// next turn repeats this.
func (n *Node) endEpoch(answers []Answer) ([]Answer, error) {
	n.setTokens(answers) // before we save, because these answers are returned even if the disk is full
	n.takeReady()        // save all decisions too: this core still sends them to lagging peers after the epoch has ended
	if err := n.flush(true); err != nil {
		return answers, n.handleSaveError(err)
	}
	n.stateReceiver.SetOrigin(nil)
	old, marks := n.epaxos, n.epaxos.Watermarks()
	left := old.EndEpoch(n.now, n.executedAtEpochEnd)
	n.previousEpoch.Keep(old, epaxos.Gossip{
		Epoch: n.members.Epoch, Executed: marks.Executed, HighestSlots: old.HighestSlots(), Stable: marks.Stable,
	})
	n.pendingReady = epaxos.Ready{}
	n.hasStateAfterFirstEpoch = true
	n.holdsEpochStartState = true
	if err := n.beginEpoch(*n.nextMembers); err != nil {
		n.fatalErr = fmt.Errorf("begin epoch %d: %w", n.nextMembers.Epoch, err)
		return answers, n.fatalErr
	}
	n.bases.BeginEpoch()
	for _, u := range left {
		if n.isVoter() && !u.Command.Footprint.EndsEpoch() {
			n.epaxos.ProposeUnfinished(n.now, u)
			continue
		}
		for _, proposal := range u.Proposals {
			if proposal&internalProposal != 0 {
				continue
			}
			n.waiting.remove(proposal)
			answers = append(answers, Answer{Proposal: proposal, Aborted: true})
		}
	}
	n.waiting.dropInternal()
	answers = append(answers, n.carryOverReads()...)
	answers = n.continueWatches(answers)
	n.previousEpoch.Announce(n.now)
	n.deliverBuffered()
	return answers, nil
}

// releasePreviousEpoch releases what is kept of the previous epoch. The state at its end is no longer needed when all
// voters of this epoch have begun (rule M9).
func (n *Node) releasePreviousEpoch() {
	if n.role == Removed && !n.onProbation() {
		n.previousEpoch.QueryVoters(n.now)
	}
	n.previousEpoch.ReleaseIfUnneeded(n.now-n.startedAt,
		n.retainedBytes() > n.renewal.TotalBytesMax(n.pressure.isMemoryShort()))
	if n.holdsEpochStartState && n.peers.AllVotersHaveBegunEpoch() && n.mayDoMaintenance() {
		n.holdsEpochStartState, n.unsaved.holdAction = false, storage.HoldNone
		n.unsaved.markDirty(n.now)
	}
}

// retainedBytes estimates the memory of the commands of this epoch and the previous one.
func (n *Node) retainedBytes() int {
	bytes := n.previousEpoch.RetainedBytes()
	if n.isVoter() {
		bytes += n.epaxos.RetainedBytes()
	}
	return bytes
}

// renewIfDue proposes a renewal if the commands or the old states that we keep for other voters exceed their limits.
// It also raises a format level that is so old that this program only replays it, and serves no writes at it.
func (n *Node) renewIfDue() {
	if !n.renewal.IsDue(epochs.Retained{
		HasOldFormat: n.members.Format < wire.FormatMin,
		CommandBytes: n.epaxos.RetainedBytes(), Executed: n.graph.HighestExecuted(),
		IsMemoryShort: n.pressure.isMemoryShort(), BlocksReclaim: n.bases.EpochBlocksReclaim(),
		HasCostlyOldStates: n.bases.NeedsRenewal(n.diskLevel == spaceCritical),
	}) {
		return
	}
	next := n.members.Clone()
	next.Epoch, next.Format = next.Epoch+1, max(next.Format, wire.FormatMin)
	if _, ok := n.proposeControl(&wire.Control{Kind: wire.ControlReconfigure, Members: &next}); ok {
		n.renewal.NoteProposed()
	}
}
