package demo

import (
	"context"
	"slices"
	"sync"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/experiments/bench"
	"github.com/epaxos/epaxos/experiments/loopback"
	"github.com/epaxos/epaxos/internal/lincheck"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
)

// recordingTarget is a target that adds all operations to the history.
type recordingTarget struct {
	target bench.Target
	region int
	run    *run
}

func (t *recordingTarget) Start(ctx context.Context, op *wire.Op, done func(bench.Answer)) {
	o := lincheck.Operation{Client: t.region, Op: *op, Call: t.run.elapsed()}
	t.target.Start(ctx, op, func(a bench.Answer) {
		o.Return = t.run.elapsed()
		o.Outcome = wire.Outcome(a.Outcome)
		o.Result = a.Result
		if a.FailureCause != "" && a.Outcome == clients.Applied {
			o.Outcome = wire.OutcomeUnknown // it was applied, but its result was lost
		}
		t.run.recorder.Add(o)
		done(a)
	})
}

// verify checks the history and compares the replicas, if Options.Verify is set.
func (r *run) verify(ctx context.Context, report *Report) {
	if r.recorder == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	var wg sync.WaitGroup
	wg.Go(func() { report.StateEqual = equalStates(ctx, r.cluster.Alive()) })
	found, err := lincheck.Check(r.recorder.Operations(), verifyTimeout)
	wg.Wait()
	if err != nil {
		report.addProblem("the history cannot be checked: %v", err)
		return
	}
	report.HistoryOps, report.HistoryKeys = found.OperationCount, found.KeyCount
	switch found.Verdict {
	case lincheck.Linearizable:
		report.Linearizable = new(true)
	case lincheck.NotLinearizable:
		report.Linearizable = new(false)
		report.addProblem("the history of key %q is not linearizable: %s", found.FailedKey, found.Detail)
	case lincheck.Undecided:
		report.addProblem("the history of key %q could not be checked in %v", found.FailedKey, verifyTimeout)
	}
}

// equalStates waits until all replicas have executed the same instances, and then compares their states. If this
// doesn't happen before the context ends, it returns nil.
func equalStates(ctx context.Context, replicas []*server.Server) *bool {
	var equal *bool
	//nolint:errcheck // returning nil already reports a timeout
	loopback.Poll(ctx, "", func() (bool, error) {
		if !sameProgress(replicas) {
			return false, nil
		}
		digests := make([]server.Digest, len(replicas))
		for i, replica := range replicas {
			var err error
			if digests[i], err = replica.Digest(); err != nil {
				return false, err
			}
		}
		for _, d := range digests {
			if !d.Idle || !slices.Equal(d.Executed, digests[0].Executed) {
				return false, nil
			}
		}
		same := !slices.ContainsFunc(digests, func(d server.Digest) bool { return d.State != digests[0].State })
		equal = &same
		return true, nil
	})
	return equal
}

// sameProgress reports whether all replicas have executed the same instances and have none pending, according to their
// status. This is much cheaper than a digest, which reads the whole state of a replica.
func sameProgress(replicas []*server.Server) bool {
	first := replicas[0].StatusNow()
	for _, replica := range replicas {
		status := replica.StatusNow()
		if status.Pending > 0 || !slices.Equal(status.Executed, first.Executed) {
			return false
		}
	}
	return true
}
