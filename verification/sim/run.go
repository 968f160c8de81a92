package sim

import (
	"runtime/debug"
	"time"
)

// progressTimeout is how long a cluster may take to finish after the last fault, in simulated time.
const progressTimeout = 3 * time.Minute

// Run simulates one cluster. The error is the first violation of an invariant, a *Violation.
func Run(options Options) (Report, error) {
	sim := newSimulator(options)
	sim.run()
	sim.report.SimulatedTime = sim.now
	sim.report.Fingerprint = uint64(sim.hash)
	sim.report.Seeds = 1
	sim.report.Finished, sim.report.Trace = sim.err == nil, sim.traceLines
	if sim.report.IsMeaningful() {
		sim.report.MeaningfulRuns = 1
	}
	if sim.err != nil {
		sim.err.Trace = sim.traceLines
		return sim.report, sim.err
	}
	return sim.report, nil
}

// run runs the simulation. A panic in the code under test is a violation, too.
func (sim *simulator) run() {
	defer func() {
		if reason := recover(); reason != nil {
			sim.failf("integrity", "panic: %v\n%s", reason, debug.Stack())
		}
	}()
	for i := range sim.members.Voters {
		sim.start(i)
	}
	sim.startClients()
	sim.startWatchers()
	sim.startTenants()
	sim.scheduleFaults()
	sim.scheduleMachinePauses()
	sim.scheduleSurvivor()
	sim.scheduleDisasters()
	sim.scheduleCopies()
	sim.runUntil(sim.options.FaultDuration)
	sim.healAndFinish()
}

// healAndFinish ends all faults, waits until all requests are done, and checks the result.
func (sim *simulator) healAndFinish() {
	sim.heal()
	sim.runUntilDone()
	sim.watchingDone = true
	sim.checkBecomesIdle()
	sim.checkFinalState()
	sim.checkDisasters()
	sim.checkLineages()
}

// runUntilDone runs until all requests are finished, or reports a violation if that takes too long.
func (sim *simulator) runUntilDone() {
	for deadline := sim.now + progressTimeout; sim.err == nil && sim.unfinishedWork() != ""; {
		sim.abandonRemoved()
		sim.replaceClients()
		if sim.now > deadline {
			sim.failf("progress", "%s", sim.unfinishedWork())
		}
		sim.runUntil(sim.now + 250*time.Millisecond)
	}
}

func newSimulator(o Options) *simulator {
	sim := &simulator{options: o, faultsActive: true, observedVersions: map[string][]observedVersion{}}
	sim.setup = sim.options.drawSetup()
	sim.members = sim.setup.members
	sim.tracef("%v: n=%d f=%d e=%d, %d requests, faults for %v", profileNames[sim.setup.profile], sim.members.N(),
		sim.members.F, sim.members.E, sim.options.Commands, sim.options.FaultDuration)
	sim.checker.init(sim)
	sim.network.init(sim)
	for i := range sim.setup.hostCount {
		sim.hosts = append(sim.hosts, sim.newHost(i))
		sim.checker.reloadDisk(i, sim.hosts[i].disk)
	}
	sim.requestsLeft = sim.options.Commands
	return sim
}
