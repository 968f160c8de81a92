package kv

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// The operations on jobs (rule F9 of docs/internals/protocol). A job is one key, and its version identifies an attempt.
// Taking, retrying and failing it move it to another key, and an acknowledgement is an ordinary delete.
//
// A step that finds another version has no effect, and does not fail its transaction. So a worker that asks for many
// jobs gets all those that nobody else has taken.

func (e *executor) applyJobOp(op *wire.Op) wire.Result {
	switch op.Kind {
	case wire.OpEnqueue:
		return e.enqueue(op)
	case wire.OpGetJob:
		return e.getJob(op)
	case wire.OpListJobs:
		escaping, copied := *e, *op // only the copies escape to the heap, as in applyRange
		result := escaping.listJobs(&copied)
		*e = escaping
		return result
	case wire.OpTakeJob:
		return e.takeJob(op)
	case wire.OpTakeDue:
		return e.takeDue(op)
	case wire.OpMoveJob:
		return e.moveJob(op)
	case wire.OpExtendJob:
		return e.extendJob(op)
	default:
		return e.checkJob(op)
	}
}

// enqueue adds a job, unless the same one waits already. It never replaces or drops another one.
//
// A job that waits is written again, and keeps its place. The history then shows that this request needs the job, too,
// so that the undo of an earlier enqueue does not delete it.
func (e *executor) enqueue(op *wire.Op) wire.Result {
	rec := e.getHead(op.Key)
	switch {
	case !rec.found:
		return e.putNextVersion(op.Key, rec, op.Value)
	case !e.hasPayload(op, &rec):
		return rec.result(wire.OpConflict)
	case e.view.FormatLevel() >= wire.FormatOfRepeatedEnqueues:
		rec.version = e.putNextVersion(op.Key, rec, op.Value).Version
	}
	return rec.result(wire.OpCompareFailed)
}

// hasPayload reports whether a job, whose head is rec, has the payload of an operation.
func (e *executor) hasPayload(op *wire.Op, rec *keyState) bool {
	return rec.valueSize == len(op.Value) && bytes.Equal(e.get(op.Key).value, op.Value)
}

// getJob is a get that also returns the state of the job.
func (e *executor) getJob(op *wire.Op) wire.Result {
	rec := e.getHead(op.Key)
	if !rec.found {
		return rec.result(wire.OpOK)
	}
	if e.resultBytes+rec.job.reasonSize+rec.valueSize > e.resultBytesMax {
		return rec.result(wire.OpResultTooLarge)
	}
	rec = e.get(op.Key)
	e.resultBytes += rec.job.reasonSize
	result := rec.result(wire.OpOK)
	result.Job = new(rec.job.JobState)
	return result
}

// listJobs returns the keys and due times of waiting jobs from the index, within the limits of a range.
func (e *executor) listJobs(op *wire.Op) wire.Result {
	result := wire.Result{Status: wire.OpOK}
	from := execution.IndexEntry{Prefix: string(op.Key), Rank: op.Job.DueMillis, Key: string(op.Job.From)}
	e.view.ScanIndex(from, func(entry execution.IndexEntry) bool {
		var rec keyState
		rec.job.DueMillis = entry.Rank
		isFull := e.scanKeysLeft == 0 || op.Limit > 0 && result.Count == op.Limit
		if isFull || !e.appendPair(&result, wire.RangeKeys, entry.Key, &rec) {
			result.NextKey = []byte(entry.Key)
			return false
		}
		e.countScannedKey(entry.Key)
		result.Count++
		return true
	})
	return result
}

// takeJob is the take of a worker for format level 4, which has chosen its job itself.
//
// It begins the next attempt of a job, or gives it up if its next key is among the failed ones. The job must be as
// the worker has read it: an extension since then keeps the version, but changes the due time.
//
// The request contains the payload, although we have it. Reading it would exceed the first budget of the request, and
// cost a second round trip (rule X12).
func (e *executor) takeJob(op *wire.Op) wire.Result {
	rec := e.getHead(op.Key)
	isSameJob := rec.hasVersion(op.Job.Version) || e.wasEnqueuedAgain(op, &rec)
	isUnchanged := isSameJob && rec.job.DueMillis == op.Job.DueMillis
	if !isUnchanged || rec.valueSize != len(op.Value) { // taking a job must not add data, see onlyMovesJobs
		return rec.result(wire.OpCompareFailed)
	}
	return e.changeJobKey(op, &rec, op.Value)
}

// wasEnqueuedAgain reports whether a new job still has the payload that a worker has read. Its version does not count,
// because each enqueue raises it. Otherwise, no worker could take a job that is enqueued once in each round trip.
func (e *executor) wasEnqueuedAgain(op *wire.Op, rec *keyState) bool {
	if !rec.found || e.view.FormatLevel() < wire.FormatOfRepeatedEnqueues {
		return false
	}
	name, _ := wire.ParseJobKey(string(op.Key)) // validateJobOp has checked it
	return name.IsNew() && e.hasPayload(op, rec)
}

// moveJob ends an attempt without acknowledging the job, or puts a failed job back.
func (e *executor) moveJob(op *wire.Op) wire.Result {
	rec := e.getHead(op.Key)
	if !rec.hasVersion(op.Job.Version) {
		return rec.result(wire.OpCompareFailed)
	}
	return e.changeJobKey(op, &rec, e.get(op.Key).value)
}

// changeJobKey moves a job to the key op.Job.To, unless a job with the same ID is already there. from must be the
// result of getHead for its current key.
func (e *executor) changeJobKey(op *wire.Op, from *keyState, payload []byte) wire.Result {
	target := e.getHead(op.Job.To)
	if target.found {
		return from.result(wire.OpCompareFailed)
	}
	name, _ := wire.ParseJobKey(string(op.Job.To)) // validateJobOp has checked it
	moved := keyState{found: true, version: target.version + 1, value: payload}
	moved.job.DueMillis = e.firstDueMillis(name)
	moved.job.IsRunning = op.Kind == wire.OpTakeJob && name.Folder == wire.JobsWaiting
	moved.job.Reason = op.Job.Reason
	moved.job.ScheduledMillis = e.scheduledMillis(op.Key, from)
	e.view.Put(string(op.Job.To), moved.encode())
	e.view.DeleteWithTombstone(string(op.Key), encodeTombstone(from.version+1))
	return wire.Result{Status: wire.OpOK, Found: true, Version: moved.version}
}

// extendJob moves the end of an attempt. The key keeps its version, which the receipt contains. An end never moves
// back, so a late copy of an earlier extension is harmless.
func (e *executor) extendJob(op *wire.Op) wire.Result {
	if head := e.getHead(op.Key); !head.hasVersion(op.Job.Version) {
		return head.result(wire.OpCompareFailed)
	}
	rec := e.get(op.Key)
	dueMillis := rec.job.DueMillis
	if !rec.job.isSet() { // the attempt has begun below format level 4
		name, _ := wire.ParseJobKey(string(op.Key))
		dueMillis = wire.JobMillis(name.Time)
	}
	if op.Job.DueMillis > dueMillis {
		dueMillis = op.Job.DueMillis
		rec.job.DueMillis = dueMillis
		rec.job.IsRunning = true
		rec.claim = 0
		e.view.Put(string(op.Key), rec.encode())
	}
	return wire.Result{Status: wire.OpOK, Found: true, Version: rec.version, Job: &wire.JobState{DueMillis: dueMillis}}
}

// checkJob fails its transaction if an attempt is over.
func (e *executor) checkJob(op *wire.Op) wire.Result {
	rec := e.getHead(op.Key)
	if !rec.hasVersion(op.Job.Version) {
		return rec.result(wire.OpConflict)
	}
	return rec.result(wire.OpOK)
}

func (rec *keyState) hasVersion(version uint64) bool { return rec.found && rec.version == version }

// validateJobOp checks that an operation names jobs. DecodeOp has checked its limits.
func validateJobOp(op *wire.Op) error {
	if op.Kind == wire.OpTakeDue {
		return validateTakeDue(op)
	}
	if op.Kind == wire.OpListJobs {
		isFolder := bytes.HasSuffix(op.Key, []byte(wire.JobsWaiting)) && string(op.End) == wire.PrefixEnd(string(op.Key))
		if !isFolder {
			return fmt.Errorf("list of jobs: %.200q is not the folder %s of a queue", op.Key, wire.JobsWaiting)
		}
		return nil
	}
	name, isJob := wire.ParseJobKey(string(op.Key))
	switch {
	case !isJob:
		return fmt.Errorf("%.200q is not the key of a job", op.Key)
	case op.Kind == wire.OpEnqueue && !name.IsNew():
		return fmt.Errorf("%.200q is not the key of a new job", op.Key)
	case op.Kind == wire.OpExtendJob && (name.IsNew() || name.Folder == wire.JobsFailed):
		return fmt.Errorf("job %.200q does not run, so it has no attempt to extend", name.ID)
	case !movesJob(op.Kind):
		return nil
	}
	next, isJob := wire.ParseJobKey(string(op.Job.To))
	if !isJob || next.Queue != name.Queue || next.ID != name.ID {
		return errors.New("a job must keep its queue and its ID")
	}
	return nil
}

func movesJob(kind wire.OpKind) bool { return kind == wire.OpTakeJob || kind == wire.OpMoveJob }
