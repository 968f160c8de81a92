package sim

import (
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

// Faults that aim at what replicas do before a sync: answers that rely on votes alone (rules S2 and P7), and PreAccepts
// that leave before their records (rule S9). Random crashes hardly ever hit these moments, so a run counts them.

// UnsavedCases counts the cases that these rules exist for.
type UnsavedCases struct {
	ForgottenCommits       int // a client has got a result, and then no replica knew the commit any more
	ForgottenAnchorCommits int // those of them that the anchor has led
	DeputyCommits          int // an ordinary voter was the first to commit, on the open votes of anchor and deputies
	LoneDeputyCommits      int // only its disk had such a commit when the power failed
	LastReservedSlots      int // the PreAccept of the last reserved slot has left before its record was synced
}

func (u *UnsavedCases) add(other UnsavedCases) {
	u.ForgottenCommits += other.ForgottenCommits
	u.ForgottenAnchorCommits += other.ForgottenAnchorCommits
	u.DeputyCommits += other.DeputyCommits
	u.LoneDeputyCommits += other.LoneDeputyCommits
	u.LastReservedSlots += other.LastReservedSlots
}

// addUnsavedFaults adds power cuts, and a burst of proposals that their leader usually forgets.
func (p *planner) addUnsavedFaults(s *setup) {
	r := p.rand
	if r.IntN(4) == 0 || s.firstAnchoring.Anchor != 0 && r.IntN(2) == 0 {
		p.add(PowerCut, randomDuration(r, 0, p.faultsEndAt/2))
	}
	if r.IntN(2) == 0 && min(s.limits.InFlight, s.limits.Queue) >= burstProposals {
		burst := *p.add(ProposalBurst, randomDuration(r, 0, p.faultsEndAt*3/4))
		if r.IntN(4) > 0 {
			crash := p.add(CrashBeforeSave, burst.At)
			crash.HostA, crash.HostB = burst.HostA, burst.HostB
			crash.Intensity = 0.5 + crash.Intensity/2 // so that it waits for a save during which a PreAccept has left
		}
	}
}

// cutsPower reports whether the power of all replicas fails right after these answers of a host. Under faults, few
// answers rely on the vote of a deputy, so any commit on it counts, too.
func (sim *simulator) cutsPower(i int, answers []replica.Answer) (unsaved epaxos.InstanceID, cuts bool) {
	if sim.powerCut == nil || !sim.faultsActive {
		return unsaved, false
	}
	if id := sim.hosts[i].deputyCommit; !id.IsZero() && sim.isAwaitedByPowerCut(i, id) {
		return id, true
	}
	for _, a := range answers {
		isForClient := sim.hosts[i].requests[a.Proposal] != nil
		if isForClient && !a.Led.ID.IsZero() && sim.isAwaitedByPowerCut(i, a.Led.ID) {
			return a.Led.ID, true
		}
	}
	return unsaved, false
}

// isAwaitedByPowerCut reports whether the fault waits for an answer like that of a host for an instance. No replica may
// have saved its commit, except for an ordinary voter that has counted open votes. Most faults wait for the rarest case
// that the epoch allows.
func (sim *simulator) isAwaitedByPowerCut(i int, id epaxos.InstanceID) bool {
	savers, m := sim.hostsWithSavedCommit(id), sim.checker.members(id.Epoch)
	isUnsaved := len(savers) == 0
	isOnlySavedByVoter := id.Replica != replicaOf(i) && slices.Equal(savers, []int{i})
	switch {
	case m.Anchor == 0 || sim.powerCut.Intensity >= 0.75:
		return isUnsaved || isOnlySavedByVoter
	case len(m.Deputies) > 0:
		return id.Replica == m.Anchor && isOnlySavedByVoter
	default:
		return id.Replica == m.Anchor && isUnsaved
	}
}

// cutPower crashes all replicas, and loses all that they have not synced. The host that has answered returns last, so
// that the others must recover the instance without it.
func (sim *simulator) cutPower(answerer int, id epaxos.InstanceID) {
	fault := sim.powerCut
	sim.powerCut = nil
	sim.markTriggered(fault)
	for i, h := range sim.hosts {
		downtime := fault.Duration * time.Duration(1+i%4) / 16
		if i == answerer && fault.HostMask&1 == 1 {
			downtime = fault.Duration
		}
		if h.node != nil {
			sim.crash(i, crashOptions{downtime: downtime})
		}
	}
	cases, m := &sim.report.Unsaved, sim.checker.members(id.Epoch)
	switch {
	case len(sim.hostsWithSavedCommit(id)) == 0:
		cases.ForgottenCommits++
		if id.Replica == m.Anchor {
			cases.ForgottenAnchorCommits++
		}
	case id.Replica == m.Anchor && len(m.Deputies) > 0:
		cases.LoneDeputyCommits++
	}
}

func (sim *simulator) hostsWithSavedCommit(id epaxos.InstanceID) (hosts []int) {
	for i, records := range sim.checker.durableRecords {
		if records[id].Phase == epaxos.Committed || sim.checker.diskEpoch[i] > id.Epoch {
			hosts = append(hosts, i)
		}
	}
	return hosts
}

const (
	// burstProposals is more than a leader has reserved slots.
	burstProposals = int(epaxos.ReservedSlots) + 2
	// burstKeys is so many that a request shares its instance with no other (rule L9).
	burstKeys = 25
)

// startProposalBurst lets a replica begin more instances in one turn than it has reserved slots. The requests name
// their keys in a branch that is not taken, so they write nothing.
func (sim *simulator) startProposalBurst(fault *activeFault) {
	i, h := fault.HostA, sim.hosts[fault.HostA]
	sim.scheduleAtHost(i, 0, func() {
		for range burstProposals {
			sim.seq++
			op := wire.Op{Kind: wire.OpTxn}
			for key := range burstKeys {
				op.Else = append(op.Else, wire.Op{Kind: wire.OpDelete, Key: fmt.Appendf(nil, "~%d/%d", sim.seq, key)})
			}
			id, request := epaxos.ProposalID(sim.seq), epaxos.Request{Payload: wire.AppendOp(nil, &op)}
			footprint, _ := kv.Machine{}.Footprint(request.Payload) // it is valid
			if h.node.Propose(sim.localTime(i), newRequest(id, request, footprint)) == nil {
				h.tenantRequests[id] = func(*replica.Answer) {}
				sim.markTriggered(fault)
			}
		}
		sim.turn(i)
	})
}

// noteEarlyPreAccept counts the PreAccept of the last reserved slot, once.
func (c *checker) noteEarlyPreAccept(host int, id epaxos.InstanceID) {
	if id.Slot <= epaxos.ReservedSlots || c.epoch(id.Epoch).votes.initialProposals[id] != nil {
		return
	}
	for earlier := id; earlier.Slot > id.Slot-epaxos.ReservedSlots; earlier.Slot-- {
		if c.isSaved(host, earlier) {
			return
		}
	}
	c.sim.report.Unsaved.LastReservedSlots++
}
