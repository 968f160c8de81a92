package kv

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// The take of due jobs (section I of docs/internals/protocol). It names no job. The leader of its instance chooses them
// (job_chooser.go), which only affects speed and order. This file runs on all replicas, and decides who gets a job.
//
// The operation has the key "QUEUE/", which need not exist, and which it never changes. A write of this key in the
// footprint needs the right for the whole queue, and brings the takes of all regions to one leader (rule N1).

// keysPerTakenJob are those in a choice: the key of a job, and then its next key.
const keysPerTakenJob = 2

// takeDue begins the next attempt of each chosen job that is still due, or gives it up if it has had them all.
func (e *executor) takeDue(op *wire.Op) wire.Result {
	result, choice := wire.Result{Status: wire.OpOK}, e.view.Choice()
	if choice.Next != "" {
		result.NextKey = []byte(choice.Next)
	}
	for keys := choice.Keys; len(keys) >= keysPerTakenJob; keys = keys[keysPerTakenJob:] {
		if attempt, hasBegun := e.takeChosenJob(keys[0], keys[1], op.Job.DueMillis); hasBegun {
			result.Pairs = append(result.Pairs, attempt)
			result.Count++
		}
	}
	return result
}

// takeChosenJob moves a job to its next key if it is due. Its version does not matter, so a job that is enqueued again
// and again is still taken.
func (e *executor) takeChosenJob(key, nextKey string, nowMillis uint64) (attempt wire.Pair, hasBegun bool) {
	name, _ := wire.ParseJobKey(key)
	next, _ := wire.ParseJobKey(nextKey)
	head := e.getHead([]byte(key))
	if !head.found || earliestTakeMillis(name, head.job.DueMillis) > nowMillis {
		return attempt, false
	}
	resultBytes := len(nextKey) + head.valueSize + wire.PairOverheadBytes
	if e.resultBytes+resultBytes > e.resultBytesMax {
		return attempt, false
	}
	rec := e.get([]byte(key))
	move := wire.Op{Kind: wire.OpTakeJob, Key: []byte(key), Job: &wire.JobStep{To: []byte(nextKey)}}
	if next.Folder == wire.JobsFailed {
		move.Job.Reason = rec.job.finalReason(name)
	}
	moved := e.changeJobKey(&move, &rec, rec.value)
	if moved.Status != wire.OpOK || next.Folder == wire.JobsFailed {
		return attempt, false
	}
	e.resultBytes += resultBytes
	attempt = wire.Pair{Key: move.Job.To, Value: rec.value, Version: moved.Version}
	attempt.ScheduledMillis = e.scheduledMillis(move.Key, &rec)
	return attempt, true
}

// finalReason returns why a job has failed that is due after its last attempt.
func (j *jobState) finalReason(name wire.JobKey) []byte {
	if j.IsRunning {
		return fmt.Appendf(nil, "attempt %d has timed out: its worker has stopped, or was too slow", name.Attempts)
	}
	return j.Reason
}

// earliestTakeMillis returns from when on a worker may take a job, whose dueMillis is 0 if it has no state. A job
// without a due time need not wait for the time of its arrival, which is from the clock of a replica.
func earliestTakeMillis(name wire.JobKey, dueMillis uint64) uint64 {
	if dueMillis == 0 || name.IsNew() {
		return wire.JobMillis(name.Time)
	}
	return dueMillis
}

func isTakeDue(op wire.Op) bool { return op.Kind == wire.OpTakeDue }

// takeOf returns the OpTakeDue of a request, or nil.
func takeOf(op *wire.Op) *wire.Op {
	if isTakeDue(*op) {
		return op
	}
	if i := slices.IndexFunc(op.Then, isTakeDue); i >= 0 {
		return &op.Then[i]
	}
	return nil
}

func validateTakeDue(op *wire.Op) error {
	if len(op.Key) < len("q/") || !bytes.HasSuffix(op.Key, []byte("/")) {
		return fmt.Errorf("take of due jobs: %.200q is not the name of a queue and a slash", op.Key)
	}
	return validateKey(op.Key)
}

// validateTakeInTxn checks that a transaction needs at most one choice.
func validateTakeInTxn(txn *wire.Op) error {
	rest := txn.Then[slices.IndexFunc(txn.Then, isTakeDue)+1:]
	if slices.ContainsFunc(rest, isTakeDue) || slices.ContainsFunc(txn.Else, isTakeDue) {
		return errors.New("transaction: it can only take due jobs once, and only if its conditions hold")
	}
	return nil
}

// describeTake adds the choice of a take to the description of its request, whose first key becomes that of the queue.
func describeTake(d *execution.Description, take *wire.Op) {
	d.ChoiceKeysMax = keysPerTakenJob * int(take.Limit)
	d.Operations += int(take.Limit) - 1
	queue := accessOf(take)
	others := slices.DeleteFunc(d.Footprint, func(a epaxos.Access) bool { return a == queue })
	d.Footprint = slices.Insert(others, 0, queue)
}

// maskTakeTimes removes the times from the take of a request. It reports whether there is one.
func maskTakeTimes(op *wire.Op) bool {
	take := takeOf(op)
	if take != nil {
		take.Job.DueMillis, take.Job.EndMillis = 0, 0
	}
	return take != nil
}
