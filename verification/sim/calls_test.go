package sim

import (
	"testing"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// Rule Y7: the other replicas always have a write of the accounts in flight, which the leader of a call cannot know.
func TestCallEndsBesideConstantWriters(t *testing.T) {
	for seed := range uint64(2) {
		sim := newSimulator(Options{Seed: seed, Replicas: 3, Epochs: EpochsOne, Calls: true, KeepFaults: []int{}})
		sim.requestsLeft, sim.setup.limits = 0, epaxos.DefaultLimits()
		for i := range sim.members.Voters {
			sim.start(i)
		}
		sim.heal()
		sim.runUntil(3 * time.Second)
		c := sim.newClient(randomStream(seed, streamWorkload, 0))
		for call := range 3 {
			decided := sim.report.DecidedCalls
			for step := 0; sim.report.DecidedCalls == decided && sim.err == nil; step++ {
				if step == 500 {
					sim.failf("progress", "the call starves: %d attempts were stale", sim.report.StaleAttempts)
				}
				if step == 8 {
					c.call(0, epaxos.Request{Payload: callPayload(call)})
					sim.turn(0)
				}
				for _, i := range []int{0, 0, 1, 2} { // the leader has the higher slots, so it comes last in a cycle
					payload, footprint := c.transfer()
					sim.proposeAndAbandon(i, epaxos.Request{Payload: payload}, footprint)
					sim.turn(i)
				}
				sim.runUntil(sim.now + (sim.setup.delayMax+sim.setup.jitter)/3)
			}
		}
		if sim.err != nil {
			t.Fatal(sim.err)
		}
	}
}
