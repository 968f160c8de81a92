package sim

import (
	"errors"
	"fmt"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// Reads without an instance (docs/internals/protocol, Q). Linearizable ones are checked with the histories. Here we
// check session reads and stale reads, using the versions of keys, which can only increase.

// requiredVersion is the lowest version of a key that a read may return.
type requiredVersion struct {
	key     string
	version uint64
	reason  string
}

// consistencyOf returns the consistency of a read without an instance, or 0 if the request is a command.
func (sim *simulator) consistencyOf(o *operation) wire.Consistency {
	draw := fingerprint(sim.options.Seed)
	draw.add(uint64(sim.seq))
	draw.add(streamReads)
	footprint, _ := kv.Machine{}.Footprint(o.payload)
	if !footprint.ReadsOnly() || float64(draw>>40)/(1<<24) >= sim.setup.readShare {
		return 0
	}
	// We only know which versions a read must return if it returns all of its keys.
	complete := o.op.Kind == wire.OpGet || o.op.Kind == wire.OpRange && o.op.Limit == 0 && o.op.Options == 0
	switch {
	case draw&3 < 2 || !sim.setup.staleReads || !complete:
		return wire.Linearizable
	case draw&3 == 2:
		return wire.SessionConsistency
	default:
		return wire.Stale
	}
}

// read starts a read at a replica.
func (c *client) read(i int, id epaxos.ProposalID, o *operation, footprint epaxos.Footprint) error {
	sim := c.sim
	r := replica.Request{Proposal: id, Payload: o.payload, Footprint: footprint, Consistency: o.consistency}
	if o.consistency == wire.SessionConsistency {
		r.Token = c.token
		o.requiredVersions = c.requiredVersions(&o.op)
	}
	return sim.hosts[i].node.Read(sim.localTime(i), r)
}

// checkLinearizableRead checks the state on which a replica has just based a linearizable read without an instance.
func (sim *simulator) checkLinearizableRead(i int, o *operation, a *replica.Answer) {
	if o.consistency == wire.Linearizable && a.Snapshot != nil && !a.Led.ID.IsZero() && a.Led.ID.Replica != replicaOf(i) {
		sim.report.ForwardedLists++
	}
	if o.executedAtStart == nil || o.consistency != wire.Linearizable || a.Aborted || a.Unknown || !a.Led.ID.IsZero() {
		return
	}
	epoch := sim.checker.epoch(sim.checker.diskEpoch[i])
	sim.failOn(epoch.orderChecker.checkRead(i, o.footprint, o.executedAtStart[epoch.wireMembers.Epoch]))
	o.executedAtStart = nil // after runQuery, the answer is handled again, and the replica has a later state
	if a.Local {
		sim.report.LocalReads++
	}
	if !o.footprint.IsSingleKey() {
		sim.report.MultiKeyReads++
	}
}

// mayBeStale reports whether a read may return old values.
func (o *operation) mayBeStale() bool {
	return o.consistency == wire.SessionConsistency || o.consistency == wire.Stale
}

// chooseReadReplica returns the replica for a read that any replica may serve, including learners.
func (c *client) chooseReadReplica(i int) int {
	if j := c.rand.IntN(2 * len(c.sim.hosts)); j < len(c.sim.hosts) && c.sim.isRunnable(j) {
		return j
	}
	return i
}

// neverDeleted reports whether a key is never deleted, so that its version always increases.
func neverDeleted(key string) bool {
	return !strings.HasPrefix(key, deletableKey)
}

// readsKey reports whether a read includes a key.
func readsKey(op *wire.Op, key string) bool {
	if op.Kind != wire.OpRange {
		return key == string(op.Key)
	}
	return key >= string(op.Key) && (len(op.End) == 0 || key < string(op.End))
}

// requiredVersions returns the versions that the client has already seen.
func (c *client) requiredVersions(op *wire.Op) []requiredVersion {
	var all []requiredVersion
	for key, version := range c.tokenVersions { // keepSmallestViolation selects one, so the order does not matter
		if readsKey(op, key) {
			all = append(all, requiredVersion{key, version, "the client has already seen it"})
		}
	}
	return all
}

// observedVersion is a version of a key that some client has seen.
type observedVersion struct {
	at      time.Duration
	version uint64 // the highest until then
}

// requiredVersions returns the versions that any client had seen before a time.
func (sim *simulator) requiredVersions(op *wire.Op, before time.Duration) []requiredVersion {
	var all []requiredVersion
	if before == 0 {
		return nil
	}
	for key, seen := range sim.observedVersions {
		if !readsKey(op, key) {
			continue
		}
		n := sort.Search(len(seen), func(i int) bool { return seen[i].at >= before })
		if n > 0 {
			all = append(all, requiredVersion{key, seen[n-1].version,
				fmt.Sprintf("the state is as of %v, when a client had already seen it",
					before)})
		}
	}
	return all
}

// runQuery executes a read some time later, using the state that was returned with the response. It must not see any
// write that was executed in the meantime.
func (sim *simulator) runQuery(i int, o *operation, a replica.Answer) {
	h := sim.hosts[i]
	boot, delay := h.bootCount, time.Duration(o.client.rand.IntN(3))*randomDuration(o.client.rand, 0, 100*time.Millisecond)
	sim.schedule(delay, func() {
		if h.bootCount != boot || h.requests[a.Proposal] != o {
			return
		}
		footprint, err := kv.Machine{}.Footprint(o.payload)
		if err == nil {
			const narrowedBytesMax = 1 << 10 // some reads need more, and keep all writes
			unsaved := a.Unsaved.Narrow(footprint, narrowedBytesMax)
			a.Result, err = state.Query(a.Snapshot, unsaved, state.NewMachine(kv.Machine{}), footprint, wire.Format,
				o.payload)
			a.Snapshot.Close()
		}
		a.Snapshot, a.Aborted = nil, errors.Is(err, storage.ErrGone) // the replica has installed another state
		if err != nil && !a.Aborted {
			sim.failf("integrity", "r%d cannot read: %v", replicaOf(i), err)
			return
		}
		sim.handleAnswers(i, []replica.Answer{a})
	})
}

// observeVersions checks the versions in a response, and records them for later reads.
func (c *client) observeVersions(i int, o *operation, r *wire.Result, token wire.ReadToken) {
	versions := map[string]uint64{}
	versionsOf(&o.op, r, versions)
	for _, l := range o.requiredVersions {
		if version := versions[l.key]; version < l.version {
			c.sim.keepSmallestViolation(violationf("linearizability",
				"r%d returns to client %d %q at version %d, with consistency %d, from %v to %v; %s "+
					"at version %d", replicaOf(i), c.number, l.key, version, o.consistency, o.startedAt, c.sim.now,
				l.reason, l.version))
		}
	}
	c.sim.failOn(c.sim.smallestViolation)
	if o.consistency == wire.SessionConsistency {
		c.sim.report.SessionReads++
	}
	if o.consistency == wire.Stale {
		c.sim.report.StaleReads++
	}
	if len(token.Deps) > 0 || o.consistency != wire.Stale {
		for key, version := range versions {
			c.tokenVersions[key] = max(c.tokenVersions[key], version)
		}
		c.mergeToken(token)
	}
	if o.mayBeStale() {
		return
	}
	for key, version := range versions {
		if seen := c.sim.observedVersions[key]; len(seen) > 0 {
			version = max(version, seen[len(seen)-1].version)
		}
		c.sim.observedVersions[key] = append(c.sim.observedVersions[key], observedVersion{c.sim.now, version})
	}
}

// keepSmallestViolation keeps the violation whose text sorts first. The required versions come from maps, so their
// order is random, but a seed must report the same violation each time.
func (sim *simulator) keepSmallestViolation(v *Violation) {
	if sim.smallestViolation == nil || v.Text < sim.smallestViolation.Text {
		sim.smallestViolation = v
	}
}

// versionsOf collects the versions in a result, except for keys that may be deleted.
func versionsOf(op *wire.Op, r *wire.Result, into map[string]uint64) {
	switch {
	case op.Kind == wire.OpTxn:
		branch := op.Then
		if !r.Succeeded {
			branch = op.Else
		}
		for i := range min(len(branch), len(r.Results)) {
			versionsOf(&branch[i], &r.Results[i], into)
		}
	case op.Kind == wire.OpRange:
		for i := range r.Pairs {
			if key := string(r.Pairs[i].Key); neverDeleted(key) {
				into[key] = max(into[key], r.Pairs[i].Version)
			}
		}
	case !op.Kind.IsForRange() && neverDeleted(string(op.Key)):
		into[string(op.Key)] = max(into[string(op.Key)], r.Version)
	}
}

// mergeToken adds another token to the client's token.
func (c *client) mergeToken(token wire.ReadToken) {
	own := wire.ReadToken{Epoch: c.token.Epoch, Deps: slices.Clone(c.token.Deps)}
	own.Merge(wire.ReadToken{Epoch: token.Epoch, Deps: slices.Clone(token.Deps)})
	c.token = wire.ReadToken{Epoch: own.Epoch, Deps: own.Deps}
}

// adoptToken sometimes merges the token of another client into that of c, together with the versions that the token
// covers.
func (c *client) adoptToken() {
	if c.rand.IntN(20) > 0 {
		return
	}
	other := c.sim.clients[c.rand.IntN(len(c.sim.clients))]
	c.mergeToken(other.token)
	for key, version := range other.tokenVersions {
		c.tokenVersions[key] = max(c.tokenVersions[key], version)
	}
}

// checkOneValuePerVersion checks that all reads return the same value for the same version of a key. Keys with
// commuting increments are excluded, because replicas may apply them in different orders.
func checkOneValuePerVersion(operations []*operation) *Violation {
	type written struct {
		key     string
		version uint64
	}
	added := map[string]bool{}
	for _, o := range operations {
		if o.op.Kind == wire.OpAdd {
			added[string(o.op.Key)] = true
		}
	}
	values := map[written]string{}
	for _, o := range operations {
		key := string(o.op.Key)
		if !o.hasResult || added[key] || o.result.Version == 0 {
			continue
		}
		value := string(o.op.Value)
		switch {
		case o.op.Kind == wire.OpGet && o.result.Found:
			value = string(o.result.Value)
		case o.op.Kind != wire.OpPut:
			continue
		}
		at := written{key, o.result.Version}
		if other, known := values[at]; known && other != value {
			return violationf("linearizability", "%q at version %d is both %q and %q", key, at.version, other, value)
		}
		values[at] = value
	}
	return nil
}
