package sim

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// Local reads (docs/internals/protocol, B). The histories of the clients rarely show a missing rule, because a read
// must arrive at just the wrong moment. So we check what the rules ensure: whenever a local reader has its grants, it
// is aware of every write of its ranges that any replica has committed.

// slowClockRate is just within the drift that local reads tolerate (rule B5).
const slowClockRate = 1 / 1.0999

// localPrefixes are the prefixes that may have local readers, in ascending order. Some of them overlap.
var localPrefixes = []string{"", deletableKey, "hot", "hot0", "many", "rush", sumKey, tenantKeyPrefix}

// drawLocalReads decides whether a run has local readers. Their grants are short, so that many end during the faults.
func (s *setup) drawLocalReads(o *Options, r *rand.Rand) {
	s.withLocalReads = o.protocol == nil && !o.CountingWorkload && (r.IntN(3) == 0 || o.LocalReads)
	if !s.withLocalReads {
		return
	}
	trip := 2*(s.delayMax+s.jitter) + s.tickIntervalMax
	s.timing.ReadGrant = randomDuration(r, 2*trip, 2*trip+2*time.Second)
	s.readShare = max(s.readShare, 0.6)
	s.localReads = drawLocalPrefixes(r, s.members.Voters)
}

// drawLocalPrefixes returns at least one prefix with local readers.
func drawLocalPrefixes(r *rand.Rand, voters []epaxos.ReplicaID) (all []wire.LocalPrefix) {
	for len(all) == 0 {
		for _, prefix := range localPrefixes {
			readers := slices.DeleteFunc(slices.Clone(voters), func(epaxos.ReplicaID) bool { return r.IntN(2) == 0 })
			if r.IntN(5) < 2 && len(readers) > 0 {
				all = append(all, wire.LocalPrefix{Prefix: prefix, Readers: readers})
			}
		}
	}
	return all
}

// changeLocalReads adapts the local readers to the voters of the next epoch, and sometimes draws new ones.
func (sim *simulator) changeLocalReads(next *wire.Members, r *rand.Rand) {
	next.PruneLocalReads()
	if sim.setup.withLocalReads && r.IntN(2) == 0 {
		next.LocalReads = drawLocalPrefixes(r, next.Membership().Voters)
	}
}

// baseClockRate returns the rate of a host's clock while it has no fault. With local reads, half of the clocks are
// slow.
func (sim *simulator) baseClockRate(host int) float64 {
	if sim.setup.withLocalReads && (sim.options.Seed>>(host+2))&1 == 1 {
		return slowClockRate
	}
	return 1
}

// commitLog contains the commands of an epoch in the order in which they were first committed by any replica.
type commitLog struct {
	decisions []epaxos.Decision
	contains  map[epaxos.InstanceID]bool
}

// noteCommitted records the decisions of a replica, and checks that the local readers are aware of them.
func (c *checkedCore) noteCommitted(decisions []epaxos.Decision) {
	log := &c.orderChecker().commitLog
	before := len(log.decisions)
	for _, d := range decisions {
		if d.Command != nil && !log.contains[d.ID] {
			log.decisions, log.contains[d.ID] = append(log.decisions, d), true
		}
	}
	if len(log.decisions) == before || len(c.Membership().LocalReads) == 0 {
		return
	}
	for _, h := range c.sim.hosts {
		if h.isVoter() && h.checkedCore.Membership().Epoch == c.Membership().Epoch {
			h.checkedCore.checkAwareOfCommits()
		}
	}
}

// localFootprint returns a read of all ranges of which a replica is a local reader.
func localFootprint(m epaxos.Membership, id epaxos.ReplicaID) (f epaxos.Footprint) {
	for _, l := range m.LocalReads {
		if slices.Contains(l.Readers, id) {
			f = append(f, epaxos.Access{Mode: epaxos.Read, Range: true, Key: l.Key, End: l.End})
		}
	}
	return f
}

// checkAwareOfCommits checks that a local reader with grants knows each committed write of its ranges, or has received
// a report of it (rule B6).
func (c *checkedCore) checkAwareOfCommits() {
	if !c.HasGrants(c.sim.localTime(c.host)) {
		return
	}
	members, decisions := c.Membership(), c.orderChecker().commitLog.decisions
	footprint, truncated := localFootprint(members, replicaOf(c.host)), c.TruncatedSlots()
	for _, d := range decisions[c.checkedCommits:] {
		column, _ := members.Column(d.ID.Replica)
		if p, _ := c.Progress(d.ID); p.Command == nil && !truncated.Covers(column, d.ID.Slot) &&
			!c.reported.Covers(column, d.ID.Slot) && d.Command.Footprint.Interferes(footprint) {
			c.sim.failf("linearizability", "r%d may read locally, but is not aware of %v, which is committed",
				replicaOf(c.host), d.ID)
		}
	}
	c.checkedCommits = len(decisions)
}

// checkOneMoment checks that the state of a replica is that of one moment, as far as a read of several keys can see it:
// with a command, it must contain all that were committed before (rule Q10).
func (o *orderChecker) checkOneMoment(host int, read epaxos.Footprint) *Violation {
	h, missing := o.forHost(host), epaxos.InstanceID{}
	for _, d := range o.commitLog.decisions {
		switch {
		case o.commands[d.ID] == nil || !d.Command.Footprint.Interferes(read): // a crash can undo an unsaved commit
		case !h.executed[d.ID]:
			missing = d.ID
		case !missing.IsZero():
			return violationf("linearizability", "r%d includes %v in a read of %v, but not %v, which was committed earlier",
				replicaOf(host), d.ID, read, missing)
		}
	}
	return nil
}
