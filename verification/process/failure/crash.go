package failure

import (
	"context"
	"errors"
	"fmt"

	"github.com/epaxos/epaxos/verification/process/cluster"
)

// crashFailures end processes with SIGKILL, or with SIGTERM like an operator.
var crashFailures = []Failure{
	{Name: "kill-one", Inject: func(ctx context.Context, e *Env) error {
		return e.killAndRestart(ctx, e.randomReplica())
	}},
	{Name: "kill-minority", Inject: func(ctx context.Context, e *Env) error {
		return e.killAndRestart(ctx, e.randomMinority()...)
	}},
	{Name: "kill-all", Inject: killAll},
	{Name: "kill-while-starting", Inject: killWhileStarting},
	{Name: "kill-in-turn", Inject: killInTurn},
	{Name: "long-absence", Inject: longAbsence},
	{Name: "rolling-restart", Inject: rollingRestart},
}

// killAndRestart kills replicas at the same time, waits while the other replicas are working, and starts them again.
func (e *Env) killAndRestart(ctx context.Context, victims ...*cluster.Replica) error {
	for _, r := range victims {
		if err := r.Kill(); err != nil {
			return err
		}
		e.Faults["kills"]++
	}
	err := errors.Join(e.awaitSuspicion(ctx, e.otherReplicas(victims...), victims), e.awaitProgress(ctx),
		e.awaitFailover(ctx, victims))
	if err != nil {
		return err
	}
	for _, r := range victims {
		if err := r.Start(ctx); err != nil {
			return err
		}
	}
	for _, r := range victims {
		if err := e.awaitServing(ctx, r); err != nil {
			return err
		}
	}
	return nil
}

// killAll kills all replicas at the same time, twice.
func killAll(ctx context.Context, e *Env) error {
	for range 2 {
		if err := e.Cluster.KillAll(); err != nil {
			return err
		}
		e.Faults["kills"] += len(e.Cluster.Replicas)
		if err := e.Cluster.Start(ctx); err != nil {
			return err
		}
		if err := e.awaitProgress(ctx); err != nil {
			return err
		}
	}
	return nil
}

// killWhileStarting repeatedly kills a replica as soon as it listens. At this time, it is connecting to its peers and
// catching up, and has not written back the records from before the restart.
func killWhileStarting(ctx context.Context, e *Env) error {
	r := e.randomReplica()
	for range 4 {
		if err := r.Kill(); err != nil {
			return err
		}
		e.Faults["kills"]++
		if err := e.awaitProgress(ctx); err != nil {
			return err
		}
		if err := r.Start(ctx); err != nil {
			return err
		}
	}
	return e.awaitServing(ctx, r)
}

// killInTurn kills one replica after another, each as soon as the previous one listens again. With three replicas,
// there is no quorum while one is catching up and another is down, so we can't expect any progress until all have
// been started.
func killInTurn(ctx context.Context, e *Env) error {
	for _, i := range e.Random.Perm(len(e.Cluster.Replicas)) {
		r := e.Cluster.Replicas[i]
		if err := r.Kill(); err != nil {
			return err
		}
		e.Faults["kills"]++
		if err := r.Start(ctx); err != nil {
			return err
		}
	}
	return e.awaitProgress(ctx)
}

// operationsMissed is the number of operations that a replica misses in a long absence.
const operationsMissed = 2000

// longAbsence restarts a replica after it has missed many operations. There are no longer any messages for it in the
// queues of the other replicas, and the missing commands do not fit into one response.
func longAbsence(ctx context.Context, e *Env) error {
	r := e.randomReplica()
	if err := r.Kill(); err != nil {
		return err
	}
	e.Faults["kills"]++
	before := e.Load.Completed()
	if err := e.Load.Await(ctx, operationsMissed); err != nil {
		return err
	}
	e.Faults["operations missed"] += e.Load.Completed() - before
	return errors.Join(r.Start(ctx), e.awaitServing(ctx, r))
}

// rollingRestart restarts all replicas one after the other, as in an upgrade.
func rollingRestart(ctx context.Context, e *Env) error {
	for _, r := range e.Cluster.Replicas {
		if code, err := r.Terminate(ctx); err != nil || code != 0 {
			return fmt.Errorf("replica %d exited with code %d after SIGTERM: %w", r.ID, code, err)
		}
		e.Faults["restarts"]++
		if err := e.awaitProgress(ctx); err != nil {
			return err
		}
		if err := r.Start(ctx); err != nil {
			return err
		}
		if err := e.awaitServing(ctx, r); err != nil {
			return err
		}
	}
	return nil
}
