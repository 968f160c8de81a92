package sim

import (
	"math/rand/v2"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// Which voters are the anchor and its deputies in a run, and the quorums that follow (rules P8 and P9). The checkers
// compute these themselves, so that a bug in the quorums of the core cannot hide.

// drawAnchor gives most clusters that can have an anchor one from the beginning. Only those with homes choose one.
func (s *setup) drawAnchor(o *Options, r *rand.Rand) {
	m := s.members
	switch {
	case o.withoutAnchor:
		s.limits.Homes = 0
	case o.protocol != nil || !m.CanHaveAnchor() || !formatAllowsAnchor(s.firstFormat, m.F):
	case r.IntN(4) > 0 || o.Epochs == EpochsOne && s.limits.Homes > 0:
		s.firstAnchoring.Anchor = m.Voters[r.IntN(m.N())]
		for _, column := range r.Perm(m.N()) {
			if id := m.Voters[column]; id != s.firstAnchoring.Anchor && len(s.firstAnchoring.Deputies) < m.F-1 {
				s.firstAnchoring.Deputies = append(s.firstAnchoring.Deputies, id)
			}
		}
		s.choosesAnchor = m.F > 1 && s.limits.Homes > 0 // the voters may give up one with deputies
		if s.choosesAnchor && o.Epochs == EpochsOne {
			s.limits.Homes, s.choosesAnchor = 0, false
		}
	default:
		s.choosesAnchor = s.limits.Homes > 0
	}
}

func formatAllowsAnchor(format uint32, f int) bool {
	const firstWithAnchor, firstWithDeputies = 3, 4
	return format >= firstWithDeputies || format >= firstWithAnchor && f == 1
}

// withFirstAnchor returns the membership that a core gets.
func (s *setup) withFirstAnchor(m epaxos.Membership) epaxos.Membership {
	if m.Epoch == 1 {
		m.Anchoring = s.firstAnchoring
	}
	return m
}

// nextAnchoring returns what a change of the members names. That may be nothing, a replica that is no voter, or an
// anchor for a cluster that can have none.
func (sim *simulator) nextAnchoring(next *wire.Members) *epaxos.Anchoring {
	if sim.seq%2 != 0 || !formatAllowsAnchor(next.Format, next.F) {
		return nil
	}
	hostAfter := func(distance int) epaxos.ReplicaID { return replicaOf((sim.seq/2 + distance) % len(sim.hosts)) }
	a := &epaxos.Anchoring{Anchor: hostAfter(0)}
	for distance := 1; distance < next.F; distance++ {
		a.Deputies = append(a.Deputies, hostAfter(distance))
	}
	return a
}

// hasFastQuorum reports whether the saved equal votes allow a commit (rules P4 and P9).
func (vc *voteChecker) hasFastQuorum(id epaxos.InstanceID) bool {
	m, votes := &vc.members, vc.fastVotes[id]
	isLargeEnough := votes.count() >= m.N()-m.E
	if len(m.Deputies) == 0 {
		return isLargeEnough
	}
	missing := slices.DeleteFunc(append([]epaxos.ReplicaID{m.Anchor}, m.Deputies...), votes.has)
	if id.Replica == m.Anchor {
		return isLargeEnough || len(missing) == 0 && votes.count() > m.F
	}
	return isLargeEnough && len(missing) <= 1
}

// hasSureQuorum reports whether the saved equal votes decide an instance by themselves (rules S2, P8 and P9).
func (vc *voteChecker) hasSureQuorum(id epaxos.InstanceID) bool {
	m, votes := &vc.members, vc.fastVotes[id]
	isLargeEnough := 2*votes.count() > m.N()+m.F
	switch {
	case !votes.has(id.Replica) || !vc.hasFastQuorum(id):
		return false
	case len(m.Deputies) == 0:
		return isLargeEnough || id.Replica == m.Anchor
	default:
		return isLargeEnough && votes.has(m.Anchor)
	}
}

// checkFirstCommit implements rule S2 for the replica that first sends or executes a decision of the anchor. This may
// be an ordinary voter (rule P7).
func (c *checker) checkFirstCommit(host int, id epaxos.InstanceID) *Violation {
	votes := c.epoch(id.Epoch).votes
	if id.Replica != votes.members.Anchor || votes.chosen[id] != nil {
		return nil
	}
	if !votes.hasSureQuorum(id) && c.durableRecords[host][id].Phase != epaxos.Committed {
		return violationf("durability", "r%d acts on the fast commit of %v, which is neither sure nor saved",
			c.replicaID(host), id)
	}
	if len(votes.members.Deputies) > 0 && id.Replica != c.replicaID(host) {
		c.sim.report.Unsaved.DeputyCommits++
		c.sim.hosts[host].deputyCommit = id
	}
	return nil
}
