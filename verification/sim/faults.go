package sim

import (
	"slices"
	"time"
)

// activeFault is a fault of the plan that has started.
type activeFault struct {
	Fault
	planIndex    int
	triggered    bool   // whether it has had an effect
	skipsLeft    int    // opportunities to skip before it triggers
	crashedHosts uint64 // bit set of hosts that it has already crashed
}

// scheduleFaults adds the faults of the plan to the event queue, except for those that Options.KeepFaults excludes.
func (sim *simulator) scheduleFaults() {
	plan := drawPlan(sim.options, &sim.setup)
	for i, f := range plan {
		if sim.options.KeepFaults != nil && !slices.Contains(sim.options.KeepFaults, i) {
			continue
		}
		sim.keptFaults = append(sim.keptFaults, i)
		fault := &activeFault{Fault: f, planIndex: i, skipsLeft: int(f.Intensity * 6)}
		if f.Kind == CrashAfterAnswer {
			fault.skipsLeft /= 3 // this fault needs a fast commit, which is rare if requests conflict
		}
		sim.schedule(f.At, func() { sim.startFault(fault) })
	}
}

// markTriggered counts a fault when it has its first effect.
func (sim *simulator) markTriggered(fault *activeFault) {
	if fault.triggered {
		return
	}
	fault.triggered = true
	sim.report.Faults[fault.Kind]++
	sim.hashEvent(eventFault, fault.planIndex, nil)
	sim.tracef("fault %d: %v", fault.planIndex, fault.Fault)
	if sim.options.plantViolation != nil {
		if reason := sim.options.plantViolation(&sim.report); reason != "" {
			sim.failf("planted", "%s", reason)
		}
	}
}

// faultTriggerTimeout is how long a fault may wait for the right moment.
const faultTriggerTimeout = 2 * time.Second

// startFault starts a fault and schedules its end.
func (sim *simulator) startFault(fault *activeFault) {
	if !sim.faultsActive {
		return
	}
	sim.applyFault(fault)
	duration := fault.Duration
	if fault.crashesReplica() {
		duration += faultTriggerTimeout // Duration only covers the downtime, so add the wait for the crash
	}
	sim.schedule(duration, func() {
		if sim.faultsActive {
			sim.endFault(fault)
		}
	})
}

func (sim *simulator) applyFault(fault *activeFault) {
	h := sim.hosts[fault.HostA]
	switch fault.Kind {
	case Crash, CrashAgain, CrashForever, BitFlip:
		sim.crashReplica(fault)
	case CrashBeforeSave, CrashUnsynced, CrashAfterSave, CrashWhileSending, CrashAfterAnswer, FailedWrite, FailedSync:
		if h.crashFault == nil { // another fault may already wait for its moment
			h.crashFault = fault
		}
	case CrashInstall:
		fault.skipsLeft = 0 // it rarely gets a second opportunity
		sim.transitionFaults = append(sim.transitionFaults, fault)
	case CrashAtEpochSwitch, CrashSource:
		fault.skipsLeft = int(fault.Intensity * 3)
		sim.transitionFaults = append(sim.transitionFaults, fault)
	case AddVoter, AddLearner, PromoteLearner, RemoveMember, ReplaceMember, ChangeQuorums, ConcurrentChanges,
		ConsecutiveChanges:
		sim.startChange(fault)
	case Evict:
		sim.startChange(fault)
		sim.networkFaults = append(sim.networkFaults, fault)
	case LongOutage:
		if fault.HostMask&1 == 0 {
			sim.crashReplica(fault)
		} else {
			sim.networkFaults = append(sim.networkFaults, fault)
		}
	case CrashAll:
		sim.crashAll(fault)
	case PowerCut:
		sim.powerCut = fault // it waits until the faults end
	case ProposalBurst:
		sim.startProposalBurst(fault)
	case WipeDisk:
		sim.wipe(fault)
	case FullDisk:
		h.fullDisk = fault
		h.disk.Store.SetFull(true)
	case SlowSync:
		h.slowSync = fault
	case Pause:
		if h.node != nil {
			h.pausedUntil = sim.now + fault.Duration
			sim.markTriggered(fault)
		}
	case SlowReplica:
		h.slowTurns = fault
	case ClockJump, ClockRate:
		sim.changeClock(fault)
	case WrongSuspicion, SuspectTwoLeaders:
		sim.suspicions = append(sim.suspicions, fault)
	case ConflictBurst:
		sim.startConflictBurst(fault)
	default:
		sim.networkFaults = append(sim.networkFaults, fault)
	}
}

// crashReplica crashes a replica immediately.
func (sim *simulator) crashReplica(fault *activeFault) {
	h := sim.hosts[fault.HostA]
	fatal := fault.Kind == CrashForever || fault.Kind == BitFlip
	if h.node == nil || fatal && !sim.mayLose(fault.HostA) {
		return
	}
	switch fault.Kind {
	case CrashForever:
		sim.crash(fault.HostA, crashOptions{downtime: -1})
		sim.markLost(fault.HostA, "its machine is lost")
		sim.markTriggered(fault)
	case BitFlip:
		sim.corruptLog(fault)
	case CrashAgain:
		h.secondCrash = fault
		sim.crash(fault.HostA, crashOptions{downtime: fault.Duration})
	default:
		sim.crash(fault.HostA, crashOptions{downtime: fault.Duration})
		sim.markTriggered(fault)
	}
}

// corruptLog crashes a replica and changes a group in its log. This must be detected when the replica is started again.
func (sim *simulator) corruptLog(fault *activeFault) {
	h := sim.hosts[fault.HostA]
	usage := h.disk.Store.Usage()
	if usage.LastGroup < usage.FirstGroup || usage.LastGroup == 0 {
		return
	}
	sim.crash(fault.HostA, crashOptions{downtime: fault.Duration})
	h.corruptFault = fault
	groups := usage.LastGroup - usage.FirstGroup + 1
	h.disk.Store.Corrupt(usage.FirstGroup + uint64(fault.Intensity*float64(groups)))
}

func (sim *simulator) endFault(fault *activeFault) {
	h := sim.hosts[fault.HostA]
	switch fault.Kind {
	case FullDisk:
		if h.fullDisk == fault {
			h.fullDisk = nil
			h.disk.Store.SetFull(false)
		}
	case ClockRate:
		h.clock.setRate(sim.now, sim.baseClockRate(fault.HostA))
	}
	for _, slot := range []**activeFault{&h.crashFault, &h.slowSync, &h.slowTurns} {
		if *slot == fault {
			*slot = nil
		}
	}
	gone := func(other *activeFault) bool { return other == fault }
	sim.networkFaults = slices.DeleteFunc(sim.networkFaults, gone)
	sim.suspicions = slices.DeleteFunc(sim.suspicions, gone)
	sim.transitionFaults = slices.DeleteFunc(sim.transitionFaults, gone)
}

// heal ends all faults and restarts all replicas that are not lost.
func (sim *simulator) heal() {
	sim.faultsActive, sim.healedAt = false, sim.now
	sim.hashEvent(eventHeal, 0, nil)
	sim.tracef("healed")
	sim.networkFaults = nil
	sim.suspicions = nil
	sim.transitionFaults = nil
	for i, h := range sim.hosts {
		h.pausedUntil = 0
		h.crashFault = nil
		h.slowTurns = nil
		h.slowSync = nil
		h.fullDisk = nil
		h.clock.setRate(sim.now, sim.baseClockRate(i))
		h.disk.Store.SetFull(false)
		if h.node == nil && !h.lost && h.bootCount > 0 {
			sim.start(i)
		}
	}
}

// suspected reports whether a fault makes a host suspect another one that is up.
func (sim *simulator) suspected(host, other int) bool {
	suspected := false
	for _, fault := range sim.suspicions {
		switch {
		case fault.Kind == WrongSuspicion && (host != fault.HostA || other != fault.HostB):
		case fault.Kind == SuspectTwoLeaders && (other != fault.HostA && other != fault.HostB || fault.HostMask>>host&1 == 0):
		default:
			suspected = true
			if sim.hosts[other].node != nil {
				sim.markTriggered(fault)
			}
		}
	}
	return suspected
}

// changeClock changes the clock of a replica. The time is never set back, since a server uses a monotonic clock.
func (sim *simulator) changeClock(fault *activeFault) {
	sim.checker.access.clockSkewed = true
	h := sim.hosts[fault.HostA]
	if h.node == nil {
		return
	}
	sim.markTriggered(fault)
	switch {
	case sim.setup.withLocalReads: // they rely on the rates of clocks
		h.clock.setRate(sim.now, 1+slowClockRate-sim.baseClockRate(fault.HostA))
	case fault.Kind == ClockJump:
		h.clock.jump(sim.now, time.Duration(fault.Intensity*fault.Intensity*float64(5*time.Minute)))
	default:
		h.clock.setRate(sim.now, 0.5+1.5*fault.Intensity)
	}
}

// clock is the clock of a replica since its start.
type clock struct {
	baseReading time.Duration // the reading of the clock at changedAt
	changedAt   time.Duration
	rate        float64
	previous    *clock // the clock before the last change; nil if there was none
}

func (c *clock) now(now time.Duration) time.Duration {
	return c.baseReading + time.Duration(float64(now-c.changedAt)*c.rate)
}

// setRate changes the speed of the clock.
func (c *clock) setRate(now time.Duration, rate float64) {
	past := *c
	*c = clock{baseReading: c.now(now), changedAt: now, rate: rate, previous: &past}
}

// jump sets the clock forward.
func (c *clock) jump(now, by time.Duration) {
	c.setRate(now, c.rate)
	c.baseReading += by
}

// simulatedTime converts a reading of the clock to simulated time. Up to the returned time, the clock has shown at most
// read.
func (c *clock) simulatedTime(read time.Duration) time.Duration {
	if read < c.baseReading && c.previous != nil {
		return min(c.previous.simulatedTime(read), c.changedAt)
	}
	// Subtract 1 ns, because the division may round up.
	return c.changedAt + time.Duration(float64(read-c.baseReading)/c.rate) - 1
}
