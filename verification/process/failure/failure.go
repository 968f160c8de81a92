// Package failure causes failures in a cluster of real processes under load, and repairs them.
//
// A failure waits for events, and never for a fixed time. Before, during and after it, clients must complete a number
// of operations whenever the protocol guarantees progress (operationsBetweenSteps). Faults are counted as well, so that
// a run can't pass without any fault.
package failure

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/verification/process/cluster"
	"github.com/epaxos/epaxos/verification/process/traffic"
)

// Failure is one kind of failure.
type Failure struct {
	Name string
	// NeedsNetwork requires an emulated network between replicas. NeedsOwnDisks requires a separate file system for each
	// replica.
	NeedsNetwork, NeedsOwnDisks bool
	// Inject causes the failure and repairs it. If it returns nil, all replicas are running with their own directories,
	// and the network works.
	Inject func(ctx context.Context, e *Env) error
}

// Env contains the cluster and the load that a failure acts on, and counts its faults.
type Env struct {
	Cluster *cluster.Cluster
	Load    *traffic.Load
	Random  *rand.Rand
	Faults  FaultCounts
	// Victims are the replicas that a failure of a single replica chooses from. If it is empty, these are all.
	Victims []*cluster.Replica
}

// FaultCounts counts the injected faults by name.
type FaultCounts map[string]int

// String lists the faults in alphabetical order.
func (f FaultCounts) String() string {
	var all []string
	for _, name := range slices.Sorted(maps.Keys(f)) {
		all = append(all, fmt.Sprintf("%d %s", f[name], name))
	}
	return strings.Join(all, ", ")
}

// Check returns an error if there were no faults, or if one of the kinds did not occur.
func (f FaultCounts) Check() error {
	if len(f) == 0 || slices.Contains(slices.Collect(maps.Values(f)), 0) {
		return fmt.Errorf("some faults did not occur: %v", map[string]int(f))
	}
	return nil
}

// operationsBetweenSteps is the number of operations that must succeed between two steps of a failure if there is a
// quorum, at any replicas. A stalled cluster thus fails the test.
const operationsBetweenSteps = 40

// operationsPerReplica is the number of operations that each replica must execute after it has recovered.
const operationsPerReplica = 5

// awaitProgress waits for operations at any replica. It requires a quorum.
func (e *Env) awaitProgress(ctx context.Context) error {
	return e.Load.Await(ctx, operationsBetweenSteps)
}

// awaitServing waits until a replica executes operations.
func (e *Env) awaitServing(ctx context.Context, r *cluster.Replica) error {
	return e.Load.AwaitAt(ctx, r.ID, operationsPerReplica)
}

// awaitFailover waits until clients at the sites of failed replicas have received responses from other replicas.
func (e *Env) awaitFailover(ctx context.Context, failed []*cluster.Replica) error {
	for _, r := range failed {
		if err := e.Load.AwaitRoaming(ctx, r.ID, operationsPerReplica); err != nil {
			return err
		}
	}
	return nil
}

// AwaitAllServing waits until all replicas execute operations.
func (e *Env) AwaitAllServing(ctx context.Context) error {
	for _, r := range e.Cluster.Replicas {
		if err := e.awaitServing(ctx, r); err != nil {
			return err
		}
	}
	return nil
}

// awaitSuspicion waits until all observers suspect all failed replicas, or have no connection to them. They then finish
// the commands of those replicas.
func (e *Env) awaitSuspicion(ctx context.Context, observers, failed []*cluster.Replica) error {
	for _, r := range observers {
		for {
			status, err := e.Load.Status(ctx, r.ID)
			if err == nil && suspects(&status, failed) {
				break
			}
			if !cluster.Sleep(ctx) {
				return fmt.Errorf("violation of progress: replica %d does not suspect a failed replica: %w",
					r.ID, errors.Join(err, context.Cause(ctx)))
			}
		}
	}
	return nil
}

func suspects(status *server.Status, failed []*cluster.Replica) bool {
	for _, r := range failed {
		if !slices.ContainsFunc(status.Peers, func(p clients.PeerStatus) bool {
			return p.Replica == r.ID && (p.Suspected || !p.Up)
		}) {
			return false
		}
	}
	return true
}

// otherReplicas returns all replicas except the excluded ones.
func (e *Env) otherReplicas(excluded ...*cluster.Replica) []*cluster.Replica {
	return slices.DeleteFunc(slices.Clone(e.Cluster.Replicas), func(r *cluster.Replica) bool {
		return slices.Contains(excluded, r)
	})
}

// randomReplica returns a random replica that may fail.
func (e *Env) randomReplica() *cluster.Replica {
	if len(e.Victims) > 0 {
		return e.Victims[e.Random.IntN(len(e.Victims))]
	}
	return e.Cluster.Replicas[e.Random.IntN(len(e.Cluster.Replicas))]
}

// randomMinority returns a random set of replicas that are allowed to fail at the same time. It is as large as
// possible.
func (e *Env) randomMinority() []*cluster.Replica {
	n := len(e.Cluster.Replicas)
	var drawn []*cluster.Replica
	for _, i := range e.Random.Perm(n)[:(n-1)/2] {
		drawn = append(drawn, e.Cluster.Replicas[i])
	}
	return drawn
}

// site returns the site of a replica in the emulated network.
func site(r *cluster.Replica) int { return int(r.ID) - 1 }

// All returns all failures that a cluster must survive.
func All() []Failure {
	return slices.Concat(crashFailures, pauseFailures, networkFailures, diskFailures, []Failure{Chaos})
}

// ByName returns the failure with the given name.
func ByName(name string) Failure {
	for _, f := range All() {
		if f.Name == name {
			return f
		}
	}
	panic("there is no failure " + name)
}

// Chaos causes several random failures, one after the other.
var Chaos = Failure{Name: "chaos", NeedsNetwork: true, Inject: func(ctx context.Context, e *Env) error {
	candidates := slices.Concat(crashFailures, pauseFailures, networkFailures)
	for range 5 {
		drawn := candidates[e.Random.IntN(len(candidates))]
		e.Faults["drawn failures"]++
		if err := drawn.Inject(ctx, e); err != nil {
			return fmt.Errorf("in %s: %w", drawn.Name, err)
		}
		if err := e.awaitProgress(ctx); err != nil {
			return fmt.Errorf("after %s: %w", drawn.Name, err)
		}
	}
	return nil
}}

// Rollback restores old copies of all directories at once. The protocol cannot detect this, so acknowledged operations
// are lost. The check of the history must detect it.
var Rollback = Failure{Name: "rollback", Inject: func(ctx context.Context, e *Env) error {
	if err := e.Cluster.KillAll(); err != nil {
		return err
	}
	for _, r := range e.Cluster.Replicas {
		if err := r.CopyData("old"); err != nil {
			return err
		}
	}
	if err := errors.Join(e.Cluster.Start(ctx), e.awaitProgress(ctx)); err != nil {
		return err
	}
	if err := e.Cluster.KillAll(); err != nil {
		return err
	}
	for _, r := range e.Cluster.Replicas {
		if err := r.RestoreData("old"); err != nil {
			return err
		}
		e.Faults["old copies"]++
	}
	return errors.Join(e.Cluster.Start(ctx), e.awaitProgress(ctx))
}}

// KillUnexpectedly kills a replica without notifying the test, as if it had crashed because of a bug. The test must
// detect this.
var KillUnexpectedly = Failure{Name: "unexpected-kill", Inject: func(ctx context.Context, e *Env) error {
	e.Faults["unexpected kills"]++
	return errors.Join(e.randomReplica().KillUnexpectedly(), e.awaitProgress(ctx), e.AwaitAllServing(ctx))
}}
