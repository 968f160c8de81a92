package sim

import (
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/storage/memstore"
)

// These faults are injected when a replica is about to begin an epoch or to install the state of another replica.

// changeWeights are the relative frequencies of membership changes.
var changeWeights = [faultKindCount]int{
	AddVoter: 2, AddLearner: 3, PromoteLearner: 3, RemoveMember: 3, ReplaceMember: 2, ChangeQuorums: 2,
	ConcurrentChanges: 4, ConsecutiveChanges: 3, Evict: 2,
}

func weightedChanges(wanted func(FaultKind) bool) []FaultKind {
	var candidates []FaultKind
	for kind := range faultKindCount {
		for range changeWeights[kind] {
			if wanted(kind) {
				candidates = append(candidates, kind)
			}
		}
	}
	return candidates
}

// transitionKinds are the faults that happen at about the same time as a change.
var transitionKinds = []FaultKind{
	CrashAtEpochSwitch, CrashAtEpochSwitch, CrashAtEpochSwitch, CrashInstall, CrashInstall, CrashSource, CrashSource,
	LostMessageType, LostMessageType, WipeDisk, Crash, CrashWhileSending, CrashForever, Partition, CutBothWays, CutOneWay,
	StarPartition, Pause, ClockJump, WrongSuspicion, FrameLoss, SelectiveDelay, Duplication, CrashAgain, SlowSync,
	FullDisk,
}

// crashesReplica reports whether a fault has to wait for the right moment to crash a replica. If so, Duration is the
// time until it is started again.
func (f *Fault) crashesReplica() bool {
	return f.Kind <= FailedSync || f.Kind >= CrashAtEpochSwitch && f.Kind <= CrashSource
}

// addMembershipChanges adds membership changes with faults around them.
func (p *planner) addMembershipChanges() {
	r := p.rand
	candidates := weightedChanges(func(FaultKind) bool { return true })
	count := 2 + r.IntN(8)
	if r.IntN(8) == 0 {
		count += 12 // so that most changes begin before the last one is complete
	}
	for range count {
		at := randomDuration(r, 0, p.faultsEndAt*9/10)
		p.add(candidates[r.IntN(len(candidates))], at)
		for range r.IntN(3) {
			kind := transitionKinds[r.IntN(len(transitionKinds))]
			f := p.add(kind, max(0, at+randomDuration(r, -p.roundTrip, 2*p.roundTrip)))
			if f.crashesReplica() {
				f.At = max(0, at-p.roundTrip)
			}
			if p.replicaCount < 3 && kind == StarPartition {
				p.faults = p.faults[:len(p.faults)-1]
			}
		}
		if r.IntN(3) == 0 {
			p.add(PromoteLearner, at+randomDuration(r, p.roundTrip, 2*time.Second))
		}
	}
	if r.IntN(4) == 0 {
		p.add(CrashAll, randomDuration(r, 0, p.faultsEndAt*9/10))
	}
}

// armTransitionFaults makes the disk of a host check at each crashPoint whether a transition fault crashes the replica.
func (sim *simulator) armTransitionFaults(i int) {
	h := sim.hosts[i]
	h.disk.crashAt = func(at crashPoint) error {
		for _, fault := range sim.transitionFaults {
			if sim.faultsActive && h.crashCause == nil && fault.triggersAt(h, i, at) && sim.shouldTrigger(fault, true) {
				h.crashCause, fault.crashedHosts = fault, fault.crashedHosts|1<<i
			}
		}
		switch {
		case h.crashCause == nil:
			return nil
		case h.crashCause.Intensity*4 < 1:
			return errDisk
		default:
			return errCrash
		}
	}
}

// triggersAt reports whether a fault crashes this host at this moment.
func (fault *activeFault) triggersAt(h *host, i int, at crashPoint) bool {
	switch fault.Kind {
	case CrashAtEpochSwitch: // crashes several replicas, but each only once
		return at == crashPoint(fault.MessageType)%beforeStage && (fault.HostMask&^fault.crashedHosts)>>i&1 == 1
	case CrashInstall: // crashes one replica
		return at == crashPoint(fault.MessageType)%crashPointCount && fault.crashedHosts == 0 &&
			(!h.isVoter() || h.node.Status().Transfer.Source != 0)
	default:
		return false
	}
}

// crashesAsSource reports whether a host crashes because it sends a part of its state.
func (sim *simulator) crashesAsSource(i int, messages []epaxos.Envelope) bool {
	for _, fault := range sim.transitionFaults {
		if fault.Kind == CrashSource && fault.crashedHosts == 0 && hasStateChunk(messages) && sim.shouldTrigger(fault, true) {
			sim.hosts[i].crashCause, fault.crashedHosts = fault, 1
			return true
		}
	}
	return false
}

func hasStateChunk(messages []epaxos.Envelope) bool {
	return slices.ContainsFunc(messages, func(e epaxos.Envelope) bool {
		_, part := e.Message.(epaxos.StateChunk)
		return part
	})
}

// crashAll crashes every replica. They restart at different times.
func (sim *simulator) crashAll(fault *activeFault) {
	sim.markTriggered(fault)
	for i, h := range sim.hosts {
		if h.node != nil {
			sim.crash(i,
				crashOptions{keepUnsynced: fault.HostMask>>i&1 == 1, downtime: fault.Duration * time.Duration(1+i%4) / 4})
		}
	}
}

// wipe crashes a replica that has never voted, and empties its disk.
func (sim *simulator) wipe(fault *activeFault) {
	for i, h := range sim.hosts {
		if h.node == nil || h.isVoter() || i < sim.members.N() || h.core != nil || !sim.mayLose(i) {
			continue
		}
		sim.markTriggered(fault)
		sim.crash(i, crashOptions{downtime: fault.Duration})
		h.wipeFault = fault
		h.disk = newDisk(memstore.New(memstore.Options{}))
		delete(sim.checker.reportedPositions, i)
		sim.checker.onWipe(i, h.disk)
		return
	}
}
