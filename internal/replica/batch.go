package replica

import (
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// What a save contains. It always has the new log records, such as votes. Now and then, it also has the applied state:
// the keys that commands have written since, and a mark for each of these commands. The keys can wait, because a
// replica that crashes executes the unmarked commands again. So a key that is written many times is saved only once.

// unsavedChanges contains the records and changes that have not been saved yet.
type unsavedChanges struct {
	encodedRecords       []byte // the unsaved records, encoded and in order
	recordCount          int
	executed             []epaxos.InstanceID // marks of the commands whose writes are pending
	dirtySince           time.Duration       // when the oldest unsaved data was added or postponed; valid if dirty
	dirty                bool
	stateSavedAt         time.Duration       // when the last batch with applied state was built
	pendingBatch         *storage.Batch      // is being saved, or the disk was full; comes before everything else
	buffer               []byte              // the buffer of the previous group, for reuse
	executedPrefix       epaxos.Dependencies // the slots whose writes pendingBatch completes; nil if it has no state
	highestExecuted      epaxos.Dependencies // the highest slots whose writes it or an earlier batch contains
	newestRequestMillis  uint64              // the time of the newest request among these
	holdAction           storage.HoldAction  // whether the next save of the state keeps it for joining voters
	mustReleaseOldStates bool                // whether to save the state just so that the store can delete old states
}

func (u *unsavedChanges) markDirty(now time.Duration) {
	if !u.dirty {
		u.dirty, u.dirtySince = true, now
	}
}

// postponesStateSave reports whether the changed keys are saved later than usual. There are two reasons. During a
// transfer or a backup, the store keeps each saved version of a key, and their size is limited (rule M17). And saving
// keys takes a second sync, for which the votes would wait on a slow disk.
func (n *Node) postponesStateSave() bool {
	const delayFactor, versionsUsedMin = 5, 1.0 / 16
	freesSpace := n.compactor.plan != nil || n.diskLevel != spaceAmple
	wasSavedRecently := n.now-n.unsaved.stateSavedAt < delayFactor*n.config.WriteBackDelay
	mayWait := len(n.unsaved.executed) > 0 && !freesSpace && wasSavedRecently
	keepsVersions := max(n.bases.VersionLimitFraction(), n.snapshots.AdminVersionLimitFraction()) > versionsUsedMin
	hasSlowDisk := n.isVoter() && n.epaxos.HasSlowDisk()
	return mayWait && (keepsVersions || hasSlowDisk)
}

// buildBatch moves all pending changes into pendingBatch, if there are any. Without the state, the marks of executed
// commands have to wait as well, so that the writes of a command are always in the same batch as its mark (rule S6).
func (n *Node) buildBatch(withState bool) {
	u := &n.unsaved
	changesState := len(u.executed) > 0 || u.holdAction != storage.HoldKeep
	freesSpace := n.compactor.plan != nil || u.mustReleaseOldStates || n.diskLevel != spaceAmple
	withState = withState && (changesState || freesSpace)
	u.dirty = len(u.executed) > 0 && !withState // dirtySince stays as it is for marks that are still unsaved
	if u.recordCount == 0 && !withState {
		return
	}
	u.pendingBatch = &storage.Batch{}
	u.pendingBatch.CollectEagerly = n.diskLevel != spaceAmple && (withState || u.mustReleaseOldStates)
	rest := wire.Group{PeerPositions: n.peers.TakePositions()}
	if withState {
		n.assertDecisionsAreTaken()
		writes := n.state.TakeWrites()
		u.pendingBatch.Writes = slices.Grow(u.pendingBatch.Writes, len(writes))
		for _, w := range writes {
			u.pendingBatch.Writes = append(u.pendingBatch.Writes, storage.Write(w))
		}
		u.pendingBatch.Hold, u.holdAction = u.holdAction, storage.HoldKeep
		rest.Executed, u.pendingBatch.Journal = u.executed, n.takeJournal()
		if n.compactor.plan != nil {
			rest, u.pendingBatch.DropGroups = n.takeTruncation()
		}
		u.executedPrefix, rest.ComponentRest = n.executedPrefix(), n.restOfComponent()
		u.highestExecuted = n.highestExecuted()
		u.newestRequestMillis, rest.NewestRequestMillis = n.newestRequestMillis, n.newestRequestMillis
	}
	u.pendingBatch.Group = wire.AppendGroupRecords(u.buffer[:0], u.encodedRecords, u.recordCount, &rest)
	u.encodedRecords, u.recordCount = u.encodedRecords[:0], 0
	if withState {
		u.executed, u.stateSavedAt = u.executed[:0], n.now
	}
}

// assertDecisionsAreTaken checks that a decision enters the log no later than its executed mark (rule S1). A decision
// that was released early can still have its record in the core.
func (n *Node) assertDecisionsAreTaken() {
	if n.isVoter() && n.epaxos.HasRecords() {
		panic("replica: the state is saved before the records of the core")
	}
}

// prepareBatch returns pendingBatch as the store must save it now.
func (n *Node) prepareBatch() storage.Batch {
	return n.bases.Prepare(*n.unsaved.pendingBatch, n.unsaved.mustReleaseOldStates)
}

// noteWritten processes the result of the store for the batch of prepareBatch.
func (n *Node) noteWritten(batch *storage.Batch, err error) error {
	if err != nil {
		return fmt.Errorf("save group %d: %w", n.config.Store.LastGroup()+1, err)
	}
	u := &n.unsaved
	n.bases.NoteSaved(batch)
	n.snapshots.NoteSaved(batch)
	n.compactor.addGroup(n.config.Store.LastGroup(), len(batch.Group), batch.DropGroups)
	if u.recordCount == 0 {
		n.compactor.endFlush()
	}
	u.buffer = batch.Group
	u.pendingBatch = nil
	u.mustReleaseOldStates = false
	if u.executedPrefix != nil {
		n.savedSlots = epaxos.ExecutedSlots{Prefix: u.executedPrefix, Highest: u.highestExecuted}
		n.newestSavedRequestMillis = u.newestRequestMillis
		n.state.MarkSaved()
		n.journal.NoteSaved()
		n.watches.NoteSaved()
		n.histories.needsCheck = true
		if n.isVoter() {
			n.epaxos.NoteExecutedDurably(u.executedPrefix)
		}
		u.executedPrefix = nil
	}
	return nil
}
