package redis

import (
	"context"
	"errors"
	"slices"

	"github.com/epaxos/epaxos/clients"
)

// evaluation is one run of the invocations of a batch. It has no effect outside the agent.
type evaluation struct {
	batch     *batch
	plan      *plan
	view      *view // the local keys
	peekView  *view // the keys that EPAXOS.PEEK reads, with the additions of the invocations so far
	workBytes int   // the budget that all invocations have used

	absentWatchedKeys map[string]watchedKey // the local keys whose last versions the commit must check

	outcomes             []invocationOutcome // one for each invocation
	countBeforeUnreadKey int                 // invocations before the first one that has needed a missing key
	remoteOps            []op
	remoteOpEnds         []int          // for each invocation, the number of remoteOps up to its end
	remoteResults        []remoteResult // one for each of remoteOps
}

// invocationOutcome is the reply of an invocation, or the results from which makeReply computes it after the commit.
type invocationOutcome struct {
	reply     reply
	makeReply func([]clients.Result) reply
	results   []clients.Result
}

// remoteResult is the place for the result of a remote operation.
type remoteResult struct {
	job    *job
	result *clients.Result
}

func (b *batch) newEvaluation(p *plan) *evaluation {
	return &evaluation{
		batch:             b,
		plan:              p,
		view:              b.newView(b.snapshot),
		peekView:          b.newView(b.peekedResults),
		absentWatchedKeys: map[string]watchedKey{},
	}
}

// runJobs runs all invocations. It stops at an error that concerns the whole batch, or at a job that is too expensive
// for a shared one. If the view lacks keys or values, the outcomes and the error rest on guesses.
func (e *evaluation) runJobs(ctx context.Context) (expensive *job, err error) {
	b := e.batch
	for _, j := range b.jobs {
		err := e.runJob(ctx, j)
		switch slow := errors.Is(err, errScriptTimeout) || errors.Is(err, errNoInterpreter); {
		case b.isShared && (slow || errors.Is(err, errOverBudget)):
			return j, nil
		case slow && b.canSplit():
			return nil, errMustSplitBatch
		case err != nil:
			return nil, err
		}
	}
	return nil, nil
}

// runJob runs the invocations of a job. If other invocations wait for a script, it only gets a part of the timeout: the
// budget does not cover all work of the interpreter, nor the wait for one.
func (e *evaluation) runJob(ctx context.Context, j *job) error {
	b := e.batch
	if b.canSplit() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, b.server.options.Timeout/jobTimeDivisor)
		defer cancel()
	}
	e.view.ctx = ctx
	j.memory.Set(j.parsedBytes)
	workBefore := e.workBytes
	for i := range j.invocations {
		inv, budget := &j.invocations[i], invocationBudgetBytes
		if b.isShared {
			budget = sharedWorkBytesMax - (e.workBytes - workBefore)
		}
		if e.workBytes > invocationBudgetBytes && inv.usesCluster() && b.canSplit() {
			return errMustSplitBatch
		}
		switch err := e.runInvocation(j, inv, budget); {
		case err == nil:
		case errors.Is(err, errOverBudget) && b.isShared, errors.Is(err, errOutOfMemory), errors.Is(err, errTooManyKeys),
			errors.Is(err, errScriptTimeout), errors.Is(err, errNoInterpreter):
			return err
		default: // the invocation was aborted
			e.outcomes[len(e.outcomes)-1] = invocationOutcome{reply: errorReply(err)}
		}
	}
	return nil
}

// runInvocation adds the outcome of an invocation. Afterwards, the job holds memory for its reply and for what it has
// written.
func (e *evaluation) runInvocation(j *job, inv *invocation, budget int) error {
	v, reserved := e.view, j.memory.Bytes()
	v.beginInvocation(j.memory, budget)
	var outcome invocationOutcome
	keptBytes := 0
	switch {
	case e.checkWatchedKeys(inv.watchedKeys):
		outcome.reply = nullArray{}
	case inv.runOnView != nil:
		outcome.reply = inv.runOnView(v)
		keptBytes = sizeOfReply(outcome.reply) + v.writtenBytes()
	default:
		outcome = invocationOutcome{makeReply: inv.makeReply, results: make([]clients.Result, len(inv.ops))}
		for i, o := range inv.ops {
			e.apply(j, o, &outcome.results[i])
			if o.needsOldValue {
				keptBytes += len(outcome.results[i].Value)
			}
		}
	}
	e.remoteOpEnds = append(e.remoteOpEnds, len(e.remoteOps))
	e.workBytes += v.chargedBytes
	if !v.hasUnreadKeys {
		e.countBeforeUnreadKey++
	}
	if v.err != nil {
		keptBytes = 0
	}
	keptBytes += v.newKeyBytes // they stay in the view even if the invocation has failed
	j.memory.Set(reserved)
	if !j.memory.TryGrow(keptBytes) && keptBytes > smallReplyBytes {
		v.err = errOutOfMemory
	}
	if v.err != nil { // nothing counts its reply and its writes any more, and the caller may wait
		outcome = invocationOutcome{}
		v.undoInvocation()
	}
	if errors.Is(v.err, errOutOfMemory) { // this ends the batch, even if the invocation has guessed
		v.entries, v.previousEntries = nil, nil
	}
	e.outcomes = append(e.outcomes, outcome)
	return v.err
}

// checkWatchedKeys reports whether a watched key has changed. For remote keys and for last versions, the commit checks
// this.
func (e *evaluation) checkWatchedKeys(watched map[string]watchedKey) bool {
	for key, w := range watched {
		if e.batch.declaredLocalKeys[key] {
			if entry := e.view.getMetadata(key); entry.isWritten || entry.version != w.version {
				return true
			}
		}
	}
	for key, w := range watched {
		// If several transactions watch the same missing key, keep the oldest version: the commit must fail if the key has
		// changed since any of them.
		if other, ok := e.absentWatchedKeys[key]; e.batch.declaredLocalKeys[key] && w.hasLastVersion &&
			(!ok || w.lastVersion < other.lastVersion) {
			e.absentWatchedKeys[key] = w
		}
	}
	return false
}

// apply executes an operation on a local key, or adds it to the commit.
func (e *evaluation) apply(j *job, o op, result *clients.Result) {
	if e.batch.declaredLocalKeys[o.key] {
		*result = e.view.apply(o)
		return
	}
	if use := e.plan.remoteKeys[o.key]; use == nil || use.peeksOutsideTxn() {
		*result = e.peekView.apply(o)
		if o.kind == opPeek {
			return
		}
	}
	e.remoteOps, e.remoteResults = append(e.remoteOps, o), append(e.remoteResults, remoteResult{j, result})
}

func (e *evaluation) hasWrites() bool {
	return e.writesLocalKeys() || slices.ContainsFunc(e.remoteOps, op.isWrite)
}

func (e *evaluation) writesLocalKeys() bool {
	for _, entry := range e.view.entries {
		if entry.isWritten {
			return true
		}
	}
	return false
}

// addRemoteOps adds the remote operations to a transaction. An undo may take back those of each invocation separately,
// unless there are writes of local keys: these no longer show which invocation has made them.
func (e *evaluation) addRemoteOps(txn *clients.Txn) {
	ops := make([]clients.Op, len(e.remoteOps))
	for i, o := range e.remoteOps {
		ops[i] = o.toClientOp()
	}
	if len(e.remoteOpEnds) == 1 || e.writesLocalKeys() {
		txn.Then(ops...)
		return
	}
	begin := 0
	for _, end := range e.remoteOpEnds {
		txn.ThenSeparately(ops[begin:end]...)
		begin = end
	}
}

// setRemoteResults takes the results of a commit. Their memory passes from the batch to the jobs.
func (e *evaluation) setRemoteResults(results []clients.Result) {
	for i, r := range e.remoteResults {
		*r.result = results[i]
		r.job.memory.Set(r.job.memory.Bytes() + len(results[i].Value))
	}
}

func (e *evaluation) setReplies() {
	outcomes := e.outcomes
	for _, j := range e.batch.jobs {
		j.replies = make([]reply, len(j.invocations))
		for i, o := range outcomes[:len(j.invocations)] {
			j.replies[i] = o.reply
			if o.makeReply != nil {
				j.replies[i] = o.makeReply(o.results)
			}
		}
		outcomes = outcomes[len(j.invocations):]
	}
}
