package failure

import (
	"context"
	"errors"

	"github.com/epaxos/epaxos/verification/process/cluster"
)

// These failures stop processes with SIGSTOP. It looks as if they had crashed, but then they continue with outdated
// information.
var pauseFailures = []Failure{
	{Name: "pause-one", Inject: func(ctx context.Context, e *Env) error {
		return e.pauseAndResume(ctx, e.randomReplica())
	}},
	{Name: "pause-minority", Inject: func(ctx context.Context, e *Env) error {
		return e.pauseAndResume(ctx, e.randomMinority()...)
	}},
	{Name: "pause-all", Inject: func(ctx context.Context, e *Env) error {
		return e.pauseAndResume(ctx, e.Cluster.Replicas...)
	}},
	{Name: "pause-then-kill", Inject: pauseThenKill},
	{Name: "pause-repeatedly", Inject: pauseRepeatedly},
}

// pauseAndResume stops replicas, waits until the other replicas have noticed this and are working again, and resumes
// them.
func (e *Env) pauseAndResume(ctx context.Context, victims ...*cluster.Replica) error {
	var errs []error
	for _, r := range victims {
		errs = append(errs, r.Pause(ctx))
		e.Faults["pauses"]++
	}
	if others := e.otherReplicas(victims...); len(others) > 0 && errors.Join(errs...) == nil {
		errs = append(errs, e.awaitSuspicion(ctx, others, victims), e.awaitProgress(ctx), e.awaitFailover(ctx, victims))
	}
	for _, r := range victims {
		errs = append(errs, r.Resume())
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	for _, r := range victims {
		if err := e.awaitServing(ctx, r); err != nil {
			return err
		}
	}
	return nil
}

// pauseThenKill kills a paused replica, so that the messages that it has received are never processed.
func pauseThenKill(ctx context.Context, e *Env) error {
	r := e.randomReplica()
	if err := r.Pause(ctx); err != nil {
		return err
	}
	e.Faults["pauses"]++
	if err := e.awaitProgress(ctx); err != nil {
		return errors.Join(err, r.Resume())
	}
	return e.killAndRestart(ctx, r)
}

// pauseRepeatedly makes a replica slow by pausing it most of the time, but never long enough to be suspected. The other
// replicas must not wait for it forever.
func pauseRepeatedly(ctx context.Context, e *Env) error {
	r := e.randomReplica()
	for range 30 {
		if err := r.Pause(ctx); err != nil {
			return err
		}
		e.Faults["pauses"]++
		for range 1 + e.Random.IntN(8) { // up to 160 ms; a suspicion takes a second
			cluster.Sleep(ctx)
		}
		if err := r.Resume(); err != nil {
			return err
		}
		cluster.Sleep(ctx)
	}
	return errors.Join(e.awaitProgress(ctx), e.awaitServing(ctx, r))
}
