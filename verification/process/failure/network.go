package failure

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/verification/process/cluster"
)

// networkFailures affect the paths between replicas, below QUIC.
var networkFailures = []Failure{
	{Name: "loss", NeedsNetwork: true, Inject: degradeLinks(wan.Link{Loss: 0.05}, lost)},
	{Name: "duplicates", NeedsNetwork: true, Inject: degradeLinks(wan.Link{Duplicate: 0.3}, duplicated)},
	{Name: "bad-links", NeedsNetwork: true, Inject: degradeLinks(
		wan.Link{Loss: 0.02, Duplicate: 0.1, Jitter: 20 * time.Millisecond}, lost, duplicated)},
	{Name: "isolate-one", NeedsNetwork: true, Inject: func(ctx context.Context, e *Env) error {
		return e.isolateAndHeal(ctx, e.randomReplica())
	}},
	{Name: "isolate-minority", NeedsNetwork: true, Inject: func(ctx context.Context, e *Env) error {
		return e.isolateAndHeal(ctx, e.randomMinority()...)
	}},
	{Name: "split-all", NeedsNetwork: true, Inject: splitAll},
	{Name: "cut-pair", NeedsNetwork: true, Inject: cutPair},
	{Name: "drop-incoming", NeedsNetwork: true, Inject: dropIncoming},
	{Name: "drop-outgoing", NeedsNetwork: true, Inject: dropOutgoing},
	{Name: "flapping", NeedsNetwork: true, Inject: flapLinks},
}

// datagramCounter is one of the emulator's counters.
type datagramCounter struct {
	name string
	read func(s wan.Stats) uint64
}

var (
	lost       = datagramCounter{"datagrams lost", func(s wan.Stats) uint64 { return s.Lost }}
	duplicated = datagramCounter{"datagrams duplicated", func(s wan.Stats) uint64 { return s.Duplicated }}
	dropped    = datagramCounter{"datagrams cut", func(s wan.Stats) uint64 { return s.Cut }}
)

// affectedDatagramsMin is the number of datagrams that a failure must affect.
const affectedDatagramsMin = 50

// awaitAffectedDatagrams waits until each counter has increased by affectedDatagramsMin, and records the number of
// affected datagrams.
func (e *Env) awaitAffectedDatagrams(ctx context.Context, before wan.Stats, counters ...datagramCounter) error {
	for _, c := range counters {
		began := c.read(before)
		for c.read(e.Cluster.Network.Stats()) < began+affectedDatagramsMin {
			if !cluster.Sleep(ctx) {
				return fmt.Errorf("too few %s: %w", c.name, context.Cause(ctx))
			}
		}
		e.Faults[c.name] += int(c.read(e.Cluster.Network.Stats()) - began)
	}
	return nil
}

// healNetwork repairs the network and waits until all replicas execute operations.
func (e *Env) healNetwork(ctx context.Context, injectErr error) error {
	if err := errors.Join(injectErr, e.Cluster.Network.Heal()); err != nil {
		return err
	}
	return e.AwaitAllServing(ctx)
}

// degradeLinks changes the quality of all links for a while.
func degradeLinks(link wan.Link, counters ...datagramCounter) func(context.Context, *Env) error {
	return func(ctx context.Context, e *Env) error {
		before := e.Cluster.Network.Stats()
		if err := e.Cluster.Network.SetLinks(link); err != nil {
			return err
		}
		for range 8 {
			if err := e.awaitProgress(ctx); err != nil {
				return e.healNetwork(ctx, err)
			}
		}
		return e.healNetwork(ctx, e.awaitAffectedDatagrams(ctx, before, counters...))
	}
}

// isolateAndHeal disconnects each of the replicas from all other replicas. The remaining ones must continue.
func (e *Env) isolateAndHeal(ctx context.Context, victims ...*cluster.Replica) error {
	before := e.Cluster.Network.Stats()
	for _, r := range victims {
		if err := e.Cluster.Network.Isolate(site(r), true); err != nil {
			return err
		}
		e.Faults["replicas isolated"]++
	}
	return e.healNetwork(ctx, errors.Join(
		e.awaitSuspicion(ctx, e.otherReplicas(victims...), victims), e.awaitProgress(ctx),
		e.awaitAffectedDatagrams(ctx, before, dropped)))
}

// splitAll cuts all replicas off from each other, so that there is no quorum.
func splitAll(ctx context.Context, e *Env) error {
	before := e.Cluster.Network.Stats()
	for _, r := range e.Cluster.Replicas {
		if err := e.Cluster.Network.Isolate(site(r), true); err != nil {
			return err
		}
		e.Faults["replicas isolated"]++
	}
	var suspicionErr error
	for _, r := range e.Cluster.Replicas {
		suspicionErr = errors.Join(suspicionErr, e.awaitSuspicion(ctx, []*cluster.Replica{r}, e.otherReplicas(r)))
	}
	return e.healNetwork(ctx, errors.Join(suspicionErr, e.awaitAffectedDatagrams(ctx, before, dropped)))
}

// randomPair returns the sites of two different random replicas.
func (e *Env) randomPair() (a, b int) {
	drawn := e.Random.Perm(len(e.Cluster.Replicas))
	return drawn[0], drawn[1]
}

// cutPair cuts the connection between two replicas. They must both be able to continue, because the other replicas can
// still be reached.
func cutPair(ctx context.Context, e *Env) error {
	before := e.Cluster.Network.Stats()
	a, b := e.randomPair()
	if err := e.Cluster.Network.Cut(a, b, true); err != nil {
		return err
	}
	e.Faults["pairs cut"]++
	one, other := e.Cluster.Replicas[a:a+1], e.Cluster.Replicas[b:b+1]
	return e.healNetwork(ctx, errors.Join(e.awaitSuspicion(ctx, one, other), e.awaitSuspicion(ctx, other, one),
		e.awaitProgress(ctx),
		e.awaitServing(ctx, one[0]), e.awaitServing(ctx, other[0]), e.awaitAffectedDatagrams(ctx, before, dropped)))
}

// dropOutgoing drops all messages that a replica sends. The replica still receives messages. The other replicas must
// continue.
func dropOutgoing(ctx context.Context, e *Env) error {
	before, r := e.Cluster.Network.Stats(), e.randomReplica()
	others := e.otherReplicas(r)
	for _, other := range others {
		if err := e.Cluster.Network.CutOneWay(site(r), site(other), true); err != nil {
			return err
		}
		e.Faults["paths cut one way"]++
	}
	return e.healNetwork(ctx, errors.Join(
		e.awaitSuspicion(ctx, others, []*cluster.Replica{r}), e.awaitProgress(ctx),
		e.awaitAffectedDatagrams(ctx, before, dropped)))
}

// dropIncoming drops all messages to a replica, which can still send. The other replicas must continue.
func dropIncoming(ctx context.Context, e *Env) error {
	before, r := e.Cluster.Network.Stats(), e.randomReplica()
	others := e.otherReplicas(r)
	for _, other := range others {
		if err := e.Cluster.Network.CutOneWay(site(other), site(r), true); err != nil {
			return err
		}
		e.Faults["paths cut one way"]++
	}
	return e.healNetwork(ctx, errors.Join(
		e.awaitSuspicion(ctx, []*cluster.Replica{r}, others), e.awaitProgress(ctx),
		e.awaitAffectedDatagrams(ctx, before, dropped)))
}

// flapLinks repeatedly cuts random pairs, some of them in one direction only.
func flapLinks(ctx context.Context, e *Env) error {
	before := e.Cluster.Network.Stats()
	for range 8 {
		a, b := e.randomPair()
		cut := e.Cluster.Network.Cut
		if e.Random.IntN(3) == 0 {
			cut = e.Cluster.Network.CutOneWay
		}
		if err := cut(a, b, true); err != nil {
			return err
		}
		e.Faults["pairs cut"]++
		for range 10 + e.Random.IntN(60) { // up to 1.4 s, so only some cuts cause a suspicion
			cluster.Sleep(ctx)
		}
		if err := cut(a, b, false); err != nil {
			return err
		}
	}
	return e.healNetwork(ctx, errors.Join(e.awaitProgress(ctx), e.awaitAffectedDatagrams(ctx, before, dropped)))
}
