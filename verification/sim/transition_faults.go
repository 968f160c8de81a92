package sim

import (
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/storage/memstore"
)

// These faults are injected when a replica is about to begin an epoch or to install the state of another replica.

// changeKinds are the relative frequencies of membership changes.
var changeKinds = [faultKinds]int{
	AddVoter: 2, AddLearner: 3, Promote: 3, Remove: 3, Replace: 2, Requorum: 2, Race: 4, Row: 3, Evict: 2,
}

func changeBag(wanted func(FaultKind) bool) []FaultKind {
	var bag []FaultKind
	for kind := range faultKinds {
		for range changeKinds[kind] {
			if wanted(kind) {
				bag = append(bag, kind)
			}
		}
	}
	return bag
}

// transitionKinds are the faults that happen at about the same time as a change.
var transitionKinds = []FaultKind{
	CrashSwitch, CrashSwitch, CrashSwitch, CrashInstall, CrashInstall, CrashSource, CrashSource, LostType, LostType, Wipe,
	Crash, CrashBetween, CrashForever, Partition, CutBothWays, CutOneWay, Star, Pause, ClockJump, WrongSuspicion, Loss,
	SplitKnowledge, Duplication, CrashAgain, SlowSync, FullDisk,
}

// crashesReplica reports whether a fault has to wait for the right moment to crash a replica. If so, For is the time
// until it is started again.
func (f *Fault) crashesReplica() bool {
	return f.Kind <= FailedSync || f.Kind >= CrashSwitch && f.Kind <= CrashSource
}

// membershipChanges adds membership changes with faults around them.
func (p *planner) membershipChanges() {
	r := p.rand
	bag := changeBag(func(FaultKind) bool { return true })
	count := 2 + r.IntN(8)
	if r.IntN(8) == 0 {
		count += 12 // so that most changes begin before the last one is complete
	}
	for range count {
		at := between(r, 0, p.end*9/10)
		p.add(bag[r.IntN(len(bag))], at)
		for range r.IntN(3) {
			kind := transitionKinds[r.IntN(len(transitionKinds))]
			f := p.add(kind, max(0, at+between(r, -p.roundTrip, 2*p.roundTrip)))
			if f.crashesReplica() {
				f.At = max(0, at-p.roundTrip)
			}
			if p.replicas < 3 && kind == Star {
				p.faults = p.faults[:len(p.faults)-1]
			}
		}
		if r.IntN(3) == 0 {
			p.add(Promote, at+between(r, p.roundTrip, 2*time.Second))
		}
	}
	if r.IntN(4) == 0 {
		p.add(CrashAll, between(r, 0, p.end*9/10))
	}
}

// armTransitionFaults makes the disk of a host check for faults at each moment of a change.
func (sim *simulator) armTransitionFaults(i int) {
	h := sim.hosts[i]
	h.disk.crashAt = func(at moment) error {
		for _, fault := range sim.transitionFaults {
			if sim.faultsActive && h.crashCause == nil && fault.triggersAt(h, i, at) && sim.shouldTrigger(fault, true) {
				h.crashCause, fault.hosts = fault, fault.hosts|1<<i
			}
		}
		switch {
		case h.crashCause == nil:
			return nil
		case h.crashCause.Level*4 < 1:
			return errDisk
		default:
			return errCrash
		}
	}
}

// triggersAt reports whether a fault crashes this host at this moment.
func (fault *activeFault) triggersAt(h *host, i int, at moment) bool {
	switch fault.Kind {
	case CrashSwitch: // of several replicas, but each only once
		return at == moment(fault.Type)%beforeStage && (fault.Set&^fault.hosts)>>i&1 == 1
	case CrashInstall: // of one replica
		return at == moment(fault.Type)%moments && fault.hosts == 0 && !h.votes()
	default:
		return false
	}
}

// crashesAsSource reports whether a host crashes because it sends a part of its state.
func (sim *simulator) crashesAsSource(i int, messages []epaxos.Envelope) bool {
	for _, fault := range sim.transitionFaults {
		if fault.Kind == CrashSource && fault.hosts == 0 && hasStateChunk(messages) && sim.shouldTrigger(fault, true) {
			sim.hosts[i].crashCause, fault.hosts = fault, 1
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
	sim.triggered(fault)
	for i, h := range sim.hosts {
		if h.node != nil {
			sim.crash(i, death{keepBegun: fault.Set>>i&1 == 1, back: fault.For * time.Duration(1+i%4) / 4})
		}
	}
}

// wipe crashes a replica that has never voted, and empties its disk.
func (sim *simulator) wipe(fault *activeFault) {
	for i, h := range sim.hosts {
		if h.node == nil || h.votes() || i < sim.members.N() || h.core != nil || !sim.mayLose(i) {
			continue
		}
		sim.triggered(fault)
		sim.crash(i, death{back: fault.For})
		h.wipeFault = fault
		h.disk = newDisk(memstore.New(memstore.Options{}))
		sim.check.wiped(i, h.disk)
		return
	}
}
