package replica

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica/snapshots"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// The last part of a turn. The graph puts the committed commands in order, the state executes them, and the requests of
// this replica's clients get their answers. Then the reads and watches are served that have waited for these commands.
// All of this stops when the turn has used up its budget, and continues in the next one.

// Answer is the result of an executed proposal.
type Answer struct {
	Proposal epaxos.ProposalID
	Result   []byte
	Status   state.Status   // status of a session's request
	Failure  *state.Failure // for state.Failed
	Token    wire.ReadToken // covers everything that the result may show
	Local    bool           // whether a linearizable read has needed no other replica (rule B6)
	AsOf     time.Duration  // a stale read includes every write acknowledged before this time; 0 if unknown
	// Aborted means that this replica has given up the request, which never takes effect. Without a Cause, the epoch ended
	// before the request was executed, and this replica cannot propose it again.
	Aborted bool
	// Unknown means that this replica missed the end of the epoch in which it proposed the request, and installed the
	// state of a peer instead, or that it has given up on a forwarded request. The request may have taken effect.
	Unknown bool
	// Cause is the reason for Aborted or Unknown if it is not the end of an epoch.
	Cause error
	// Snapshot and Unsaved are set for a read of several keys or of a snapshot. They contain the state to be read (see
	// state.Query), and the receiver must close Snapshot. If the state at a snapshot is not available, SnapshotErr is set
	// to snapshots.ErrGone or snapshots.ErrNotExecuted.
	Snapshot    storage.Snapshot
	Unsaved     state.Unsaved
	SnapshotErr error
	// SnapshotChecksum is set for a read of a snapshot. It is the checksum that the store has saved for that state.
	SnapshotChecksum uint64
	// StaleState is set beside Snapshot for a part of a stale backup.
	StaleState *snapshots.StaleState
	// Read, if set, returns the result of a poll from the journal's files. It must run outside of the turn.
	Read func() ([]byte, error)

	Led   epaxos.Led   // the command that contained the request, if there was one
	Delay *graph.Delay // the reason why this command had to wait

	readsSnapshot bool // whether the request reads an earlier state, and thus needs no token
}

// Execute applies committed commands as soon as all their dependencies are known. It returns the results of requests
// that were proposed here. It must only be called after Save or Saved has returned without an error. An error is final.
func (n *Node) Execute(now time.Duration) ([]Answer, error) {
	n.advanceClock(now)
	n.calls.CheckRuns(n.now)
	answers, err := n.execute()
	n.calls.EndTurn()
	if err == nil {
		answers = n.proposeWaiting(answers)
	}
	n.reads.noteAnswered(answers)
	if err != nil {
		return answers, err
	}
	return n.abortQueuedIfRefusing(answers), nil
}

func (n *Node) execute() ([]Answer, error) {
	if n.fatalErr != nil {
		return nil, n.fatalErr
	}
	if n.isDiskFull() {
		return n.AbortWatches(), nil // execute nothing: the writes could not be saved
	}
	n.workLeft, n.awaitsIdleStore = false, false
	if !n.isVoter() {
		answers, err := n.serveReads(nil)
		if err != nil {
			return answers, err
		}
		if answers, err = n.installReceived(answers); err != nil {
			return answers, err
		}
		return n.serveLearnerConfirmations(answers), nil
	}
	n.passDecisionsToGraph()
	answers, err := n.executeCommitted()
	if err != nil {
		return answers, err
	}
	if n.isDiskFull() {
		n.setTokens(answers)
		return answers, nil
	}
	if n.isEpochEnding() {
		if !n.maySave() {
			return n.installReceived(answers)
		}
		return n.endEpoch(answers)
	}
	n.markExecuted()
	n.proposeAfterCalls()
	answers = n.proposeDeferred(answers)
	if err := n.sessions.CleanUpLeases(n.now, n.proposeSessionOp); err != nil {
		n.fatalErr = err
		return answers, err
	}
	answers, err = n.serveReads(answers)
	if err == nil {
		answers, err = n.serveWatches(answers)
	}
	if err != nil {
		return answers, err
	}
	n.setTokens(answers)
	return n.installReceived(answers)
}

// passDecisionsToGraph passes the released decisions to the graph.
func (n *Node) passDecisionsToGraph() {
	p := &n.releasedDecisions
	for _, l := range p.Learned {
		n.graph.Learn(l.ID, l.Command)
	}
	for _, d := range p.Committed {
		n.order.Commit(d.ID, d.Command, d.Deps)
	}
	for _, l := range p.Led {
		n.led[l.ID] = l
	}
	p.Learned = nil
	p.Committed = nil
	p.Led = nil
}

// executeCommitted executes commands until there is none left, the turn has used up its budget, the epoch ends, or it
// must wait for a save. It may stop in the middle of a cycle of commands that depend on each other (rule X10).
func (n *Node) executeCommitted() (answers []Answer, err error) {
	n.graph.SetTime(n.now)
	n.pressure.backlogSince = cmp.Or(n.pressure.backlogSince, n.now)
	for b := n.newBudget(); n.mayExecute(); {
		if n.hasTooMuchUnsaved() {
			n.workLeft = n.maySave() && !n.Saving()
			break
		}
		n.awaitsIdleStore = n.Saving() && needsImmediateSave(n.graph.Peek())
		if n.awaitsIdleStore {
			break
		}
		n.workLeft = b.exhausted()
		if n.workLeft {
			break
		}
		v := n.order.Peek()
		if v == nil {
			n.pressure.backlogSince = 0
			break
		}
		first, saveTimeBefore := len(answers), n.estimatedSaveTime()
		if answers, err = n.executeCommand(v, answers); err != nil {
			return answers, err
		}
		n.chargeUsers(v.Command, b.subtractElapsed()+max(n.estimatedSaveTime()-saveTimeBefore, 0))
		b.subtractAnswers(answers[first:])
		if err := n.pinSnapshot(); err != nil {
			return answers, err
		}
		b.subtractElapsed() // nobody pays for the save of a snapshot, which is mainly for the writes of others
	}
	return answers, nil
}

// hasTooMuchUnsaved reports whether execution must pause until the state has been saved.
func (n *Node) hasTooMuchUnsaved() bool {
	bytes := max(n.state.UnsavedBytes(), n.journal.PendingBytes()/2)
	return bytes >= n.config.UnsavedBytesMax || n.state.UnsavedCount() >= n.config.UnsavedWritesMax
}

// needsImmediateSave reports whether the state must be saved right after a command, which may be nil: it ends the epoch
// (rule M3), or is a snapshot (rule Q6).
func needsImmediateSave(v *graph.Vertex) bool {
	if v == nil || !v.Command.Footprint.IsControl() {
		return false
	}
	return v.Command.Footprint.EndsEpoch() || slices.ContainsFunc(v.Command.Requests, func(r epaxos.Request) bool {
		return createsSnapshot(&r, v.Command.Footprint)
	})
}

// executeCommand applies the next command, and marks it as executed.
func (n *Node) executeCommand(v *graph.Vertex, answers []Answer) ([]Answer, error) {
	results, err := n.apply(v)
	if err != nil {
		n.fatalErr = fmt.Errorf("execute %v: %w", v.ID, err)
		return nil, n.fatalErr
	}
	n.order.Pop()
	n.noteRequestTimes(v.Command)
	n.calls.NoteExecuted(n.now, v.ID.Replica, v.Command, results)
	n.addToJournal(v.ID)
	if v.Command.Footprint.IsGlobal() { // it may be a purge, which hides the changes before it (rule H17)
		n.watches.EndSegment()
		n.journal.EndBlock()
	}
	n.reads.noteExecuted(v.Command.Footprint)
	n.offers.NoteExecuted(v.Command.Footprint)
	_, led := n.led[v.ID]
	if err := n.sessions.NoteExecuted(n.now, v.Command, results, led); err != nil {
		n.fatalErr = err
		return nil, err
	}
	if answers, err = n.appendAnswers(v, results, answers); err != nil {
		return answers, err
	}
	if n.isEpochEnding() {
		n.markEpochEnd()
		return answers, nil
	}
	n.markExecuted()
	return answers, nil
}

// apply executes the requests of one command. It returns nil for a command that only reads. Only the replica that has
// received such a request needs its result, which is computed by setResult.
func (n *Node) apply(v *graph.Vertex) ([]state.Result, error) {
	switch {
	case v.Command.Footprint.ReadsOnly():
		return nil, nil
	case !v.Command.Footprint.IsControl():
		return n.state.Execute(n.config.Machine, v)
	}
	results := make([]state.Result, len(v.Command.Requests))
	for i := range v.Command.Requests {
		var err error
		if results[i], err = n.executeControl(v, &v.Command.Requests[i]); err != nil {
			return nil, err
		}
	}
	return results, n.fatalErr
}

// appendAnswers answers the requests of an executed command that this replica has proposed or forwarded.
func (n *Node) appendAnswers(v *graph.Vertex, results []state.Result, answers []Answer) ([]Answer, error) {
	deferred := func(i int) bool { return results != nil && results[i].Status == state.Deferred }
	for _, a := range n.epaxos.FinishOwnForwards(v.ID, v.Command, deferred) {
		n.waiting.remove(a.Proposal)
		answer := Answer{Proposal: a.Proposal, Led: epaxos.Led{ID: v.ID, Fast: a.Fast}, Delay: v.Delay}
		if err := n.setResult(&answer, v.Command, a.Index, results); err != nil {
			return answers, err
		}
		answers = append(answers, answer)
	}
	led, here := n.led[v.ID]
	if !here {
		return answers, nil
	}
	delete(n.led, v.ID)
	answers = slices.Grow(answers, len(led.Proposals))
	for i, proposal := range led.Proposals {
		if deferred(i) {
			answers = n.deferRequest(proposal, v.Command, i, results[i].NextBudget, answers)
			continue
		}
		n.waiting.remove(proposal)
		if proposal&internalProposal != 0 {
			n.timers.NoteExecuted(proposal)
			continue
		}
		answer := Answer{Proposal: proposal, Led: led, Delay: v.Delay}
		if err := n.setResult(&answer, v.Command, i, results); err != nil {
			return answers, err
		}
		answers = append(answers, answer)
	}
	return answers, nil
}

// setResult sets the result of the i-th request of a command that has just been applied. If the command only reads, it
// has no results, and setResult performs the read.
func (n *Node) setResult(answer *Answer, command *epaxos.Command, i int, results []state.Result) error {
	if results != nil {
		answer.Result = results[i].Value
		answer.Status = results[i].Status
		answer.Failure = results[i].Failure
		return nil
	}
	request := &command.Requests[i]
	read := Request{Payload: request.Payload, User: request.User, Description: n.reads.proposedAsCommands[answer.Proposal]}
	return n.executeRead(&read, n.config.Budgets.Of(command, i), answer)
}

// markExecuted adds the executed instances to the next group, and reports them to the core, which may be able to
// propose more commands now.
func (n *Node) markExecuted() {
	executed := n.graph.TakeExecuted()
	if len(executed) == 0 {
		return
	}
	n.addToJournal(executed...)
	n.unsaved.executed = append(n.unsaved.executed, executed...)
	n.unsaved.markDirty(n.now)
	n.epaxos.NoteExecuted(n.now, executed)
}

// Busy reports whether Save and Execute still have work to do without further input.
func (n *Node) Busy() bool {
	if n.Saving() {
		return n.workLeft
	}
	hasOutputs := n.isVoter() && n.core.HasReady() || len(n.pendingReady.Messages)+len(n.pendingReady.Committed) > 0
	needsStore := n.awaitsIdleStore || n.isEpochEnding() && n.maySave()
	if hasOutputs || needsStore || n.workLeft {
		return true
	}
	return n.stateReceiver.HasCompleteState() || n.stateSender.CanSend()
}
