package replica

import (
	"errors"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/snapshots"
	"github.com/epaxos/epaxos/storage"
)

// A replica must have its votes on disk before it sends them, but a sync takes milliseconds. So the write runs in
// another goroutine, and the node continues meanwhile. A save has three stages:
//
//  1. Save puts the records since the last save into one batch (batch.go), and passes its write to Config.StartWrite.
//     The messages and decisions that rely on these records wait (outputs.go).
//  2. The caller runs the write, beside the node. The node takes inputs, serves reads, and executes earlier decisions.
//  3. Saved releases the messages and decisions.
//
// The invariants are:
//
//   - One save runs at a time, and the outputs of later inputs wait for the next one. For peers and clients, it is as
//     if those inputs had come after the save (rule S1). The exceptions are those of epaxos.Replica.ReadyEarly.
//   - During a save, the node only reads keys, and states that are pinned. The writes of the batch stay in its state.
//   - Work that needs the store for itself runs between two saves: ticks, transfers, snapshots and the end of an epoch.
//     If it saves, the node waits for the disk. It also waits for each save while the disk is full.

// runningSave is a save between stages 1 and 3.
type runningSave struct {
	batch             storage.Batch
	err               error // of the write, which sets it
	beganAt           time.Duration
	groupBefore       uint64            // the last saved group; its state stays readable for long reads
	waitingOutputs    epaxos.Ready      // the outputs that rely on the batch
	postponedMessages []epaxos.Envelope // received messages of transfers
}

// Save begins to save the records that messages and decisions rely on, unless a save is running. It returns the
// messages that can be sent now. While the disk is full, there are none, and each call tries again. An error is final.
func (n *Node) Save(now time.Duration) ([]epaxos.Envelope, error) {
	n.advanceClock(now)
	n.proposedInstances = nil
	if n.Saving() {
		return n.releaseEarly(), n.fatalErr
	}
	var early []epaxos.Envelope
	if !n.mustWaitForDisk() {
		early = n.releaseEarly()
	}
	messages, err := n.saveIfDue()
	if err != nil {
		return nil, err
	}
	return append(early, messages...), nil
}

// saveIfDue takes the output of the core, begins a save if one is due, and returns the messages that need not wait.
func (n *Node) saveIfDue() ([]epaxos.Envelope, error) {
	n.takeReady()
	if n.fatalErr != nil {
		return nil, n.fatalErr
	}
	switch due, withState := n.checkSaveIsDue(); {
	case !due:
	case !n.mustWaitForDisk():
		n.buildBatch(withState)
	default:
		if err := n.flush(withState); err != nil {
			return nil, n.handleSaveError(err)
		}
	}
	if err := n.advanceTransfers(); err != nil {
		return nil, n.handleSaveError(err)
	}
	n.diskFullErr = nil
	if n.unsaved.pendingBatch == nil {
		return n.releaseOutputs(&n.pendingReady), nil
	}
	n.startSave()
	if !n.pendingReady.MustSync {
		return n.releaseOutputs(&n.pendingReady), nil
	}
	n.runningSave.waitingOutputs, n.pendingReady = n.pendingReady, epaxos.Ready{}
	return nil, nil
}

// checkSaveIsDue reports whether there is a reason to save now, and whether the applied state is to be included.
func (n *Node) checkSaveIsDue() (due, withState bool) {
	hasWaitedEnough := n.unsaved.dirty && n.now-n.unsaved.dirtySince >= n.config.WriteBackDelay
	overdue := n.maySave() && hasWaitedEnough || n.compactor.plan != nil
	postponed := overdue && n.postponesStateSave()
	if postponed {
		n.unsaved.dirtySince = n.now // otherwise, each turn would sync its records
	}
	hasManyBytes := max(2*n.state.PendingBytes(), n.journal.PendingBytes()) >= n.config.UnsavedBytesMax
	hasManyWrites := 2*n.state.PendingCount() >= n.config.UnsavedWritesMax
	large := n.maySave() && (hasManyBytes || hasManyWrites)
	isAwaited := n.pendingReady.MustSync || n.unsaved.pendingBatch != nil
	due = isAwaited || overdue || large
	withState = overdue && !postponed || large
	return due, withState
}

// mustWaitForDisk reports whether a save cannot run beside the node.
func (n *Node) mustWaitForDisk() bool {
	repeatsSave := n.isDiskFull() || n.unsaved.pendingBatch != nil
	needsIdleStore := n.awaitsIdleStore || n.isEpochEnding() || n.stateReceiver.HasCompleteState()
	return n.config.StartWrite == nil || repeatsSave || needsIdleStore
}

func (n *Node) startSave() {
	store := n.config.Store
	s := &runningSave{batch: n.prepareBatch(), beganAt: n.now, groupBefore: store.Pin()}
	n.runningSave = s
	n.config.StartWrite(func() { s.err = store.Save(s.batch) })
}

// Saving reports whether Config.StartWrite has received a write for which Saved was not called yet.
func (n *Node) Saving() bool { return n.runningSave != nil }

// Saved ends a save whose write has returned. It returns the messages that have waited for it. The caller must then run
// a turn. An error is final.
func (n *Node) Saved(now time.Duration) ([]epaxos.Envelope, error) {
	n.advanceClock(now)
	s := n.runningSave
	n.runningSave, n.proposedInstances = nil, nil
	n.config.Store.Unpin(s.groupBefore)
	if err := n.noteWritten(&s.batch, s.err); err != nil {
		appendOutputs(&s.waitingOutputs, &n.pendingReady)
		n.pendingReady = s.waitingOutputs
		return nil, n.handleSaveError(err)
	}
	if n.fatalErr != nil {
		return nil, n.fatalErr
	}
	if n.isVoter() {
		n.epaxos.NoteSaveTime(n.now - s.beganAt)
	}
	for _, e := range s.postponedMessages {
		if p := n.peers.Find(e.From); p != nil {
			n.route(p, e.Message)
		}
	}
	return n.releaseOutputs(&s.waitingOutputs), nil
}

// savedGroup returns a group whose state, together with the unsaved writes, is the applied state.
func (n *Node) savedGroup() uint64 {
	if n.Saving() {
		return n.runningSave.groupBefore
	}
	return n.config.Store.LastGroup()
}

// Flush saves the changes that are still in memory, and waits for the disk. It must not be called while Saving. The
// node can be used afterwards.
func (n *Node) Flush() error {
	n.takeReady()
	if n.fatalErr != nil || !n.maySave() {
		return n.fatalErr
	}
	return n.flush(true)
}

// flush saves all records, and the applied state if withState is set. It waits for the disk.
func (n *Node) flush(withState bool) error {
	n.assertStoreIsIdle()
	if err := n.writePendingBatch(); err != nil { // a batch may be left from when the disk was full
		return err
	}
	n.buildBatch(withState)
	return n.writePendingBatch()
}

func (n *Node) writePendingBatch() error {
	if n.unsaved.pendingBatch == nil {
		return nil
	}
	batch := n.prepareBatch()
	return n.noteWritten(&batch, n.config.Store.Save(batch))
}

func (n *Node) assertStoreIsIdle() {
	if n.Saving() {
		panic("replica: the store is needed during a save")
	}
}

// handleSaveError keeps the turn for later if the disk was full. Any other error is final.
func (n *Node) handleSaveError(err error) error {
	if errors.Is(err, storage.ErrNoSpace) {
		n.diskFullErr = err
		n.snapshots.DropAll(snapshots.ErrDiskFull) // the snapshots may be what fills the disk
		return nil
	}
	n.fatalErr = err
	return err
}

// DiskFull returns an error if requests are not being accepted because the disk is full.
func (n *Node) DiskFull() error { return n.diskFullErr }
