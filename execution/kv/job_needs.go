package kv

import (
	"bytes"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// What a request for jobs needs from the replica that proposes it: the agreed time for the arrival of a job (rule F9 of
// docs/internals/protocol), and room beyond a full quota (rule U9).

// DescribeKeys adds to a description what follows from its footprint. It is for the requests of a state machine that
// extends this one, whose keys are all that we know before they run.
func (Machine) DescribeKeys(d *execution.Description) {
	d.StoresTime = slices.ContainsFunc(d.Footprint, writesUndatedJob)
	for _, a := range d.Footprint {
		if job, isJob := writtenJob(a); isJob && job.Attempts > 0 {
			d.MayFinishWork = append(d.MayFinishWork, a.Key)
		}
	}
}

// writtenJob returns the job whose key an access may write, if any.
func writtenJob(a epaxos.Access) (job wire.JobKey, isJob bool) {
	if a.Mode != epaxos.Write || a.Space != epaxos.SpaceState || a.Range {
		return job, false
	}
	return wire.ParseJobKey(a.Key)
}

func writesUndatedJob(a epaxos.Access) bool {
	job, isJob := writtenJob(a)
	return isJob && job.Time.IsZero()
}

// onlyMovesJobs reports whether an operation adds no data, except that an existing job can get the reason why it has
// failed.
func onlyMovesJobs(op wire.Op) bool {
	if op.Kind == wire.OpTxn {
		return allOnlyMoveJobs(op.Then) && allOnlyMoveJobs(op.Else)
	}
	return movesJob(op.Kind) || op.Kind == wire.OpTakeDue || op.Kind == wire.OpExtendJob || !mayGrowState(op)
}

func allOnlyMoveJobs(branch []wire.Op) bool {
	return !slices.ContainsFunc(branch, func(op wire.Op) bool { return !onlyMovesJobs(op) })
}

// acknowledgesJob reports whether a transaction can only add data while an attempt lasts, and ends this attempt if its
// conditions hold.
func acknowledgesJob(txn *wire.Op) bool {
	var attempts map[string]bool // the keys of attempts that must exist for Then to run
	for _, c := range txn.Compares {
		if c.Target != wire.CompareVersion || c.Relation != wire.Equal || c.Version == 0 {
			continue
		}
		if job, isJob := wire.ParseJobKey(string(c.Key)); isJob && job.Attempts > 0 {
			if attempts == nil {
				attempts = map[string]bool{}
			}
			attempts[string(c.Key)] = true
		}
	}
	ended := slices.IndexFunc(txn.Then, func(op wire.Op) bool {
		removesKey := op.Kind == wire.OpDelete || op.Kind == wire.OpTake || op.Kind == wire.OpMoveJob
		return removesKey && attempts[string(op.Key)]
	})
	if ended < 0 {
		return false
	}
	checksAttempt := func(op wire.Op) bool {
		return op.Kind == wire.OpCheckJob && bytes.Equal(op.Key, txn.Then[ended].Key)
	}
	return allOnlyMoveJobs(txn.Else) || slices.ContainsFunc(txn.Else, checksAttempt)
}
