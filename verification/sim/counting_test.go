package sim_test

import (
	"flag"
	"fmt"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/sim"
)

var increments = flag.Int("increments", 0, "how many increments TestIncrementsApplyOnce counts; 0 is 1200, or 2500 with LONG")

// TestIncrementsApplyOnce checks that an increment takes effect exactly once. We let clients in five regions increment
// counters while replicas crash and messages are lost, so that they have to retry at other replicas, and restart some
// of the clients. At the end, each counter must be equal to the sum of all increments that were acknowledged or found
// to be applied.
func TestIncrementsApplyOnce(t *testing.T) {
	longtest.Slow(t)
	began := time.Now()
	wanted := flagOrDefault(*increments, longtest.Pick(1200, 2500))
	var total sim.Report
	done := func() int { return total.Increments.Acknowledged + total.Increments.Resolved }
	summary := func() string {
		outcomes := total.Increments
		return fmt.Sprintf("%d increments in %d clusters: %d acknowledged, %d resolved as applied, %d as not applied, "+
			"%d unresolved; %d commute; %d further answers to copies, %d crashes of replicas, %d restarts of clients, "+
			"%d frames lost; %v of simulated time, %v, %v of processor", done(), total.Seeds, outcomes.Acknowledged,
			outcomes.Resolved, outcomes.NotApplied, outcomes.Unresolved, outcomes.Commuting, total.DuplicateResponses, total.Crashes,
			total.ClientRestarts, total.LostFrames, total.SimulatedTime.Round(time.Second), time.Since(began).Round(time.Second),
			cpuTime())
	}
	runClustersUntil(t, &total, sim.Options{CountingWorkload: true}, func() bool { return done() >= wanted }, summary)
	outcomes := total.Increments
	if wanted > 1000 && (outcomes.Resolved == 0 || outcomes.NotApplied == 0 || outcomes.Commuting == 0 ||
		total.ClientRestarts == 0 ||
		total.DuplicateResponses == 0) {
		t.Errorf("too few outcomes of some kind")
	}
}

// runClustersUntil runs clusters until enough returns true, and prints a summary every minute.
func runClustersUntil(t *testing.T, total *sim.Report, options sim.Options, enough func() bool, summary func() string) {
	options.Replicas, options.Commands = *replicas, *commands
	options.KeepFaults, options.Epochs = keptFaults(t), epochsOf(*epochs)
	options.Contended = *contended
	printed := time.Now()
	for options.Seed = *sim.SeedFlag; !enough(); options.Seed++ {
		report, err := sim.Run(options)
		if err != nil {
			t.Fatal(sim.Explain(options, report, err, false))
		}
		total.Add(report)
		if time.Since(printed) > time.Minute {
			printed = time.Now()
			fmt.Fprintln(os.Stderr, summary())
		}
	}
	t.Log(summary())
}

// flagOrDefault returns the value of a flag, or a default that is smaller with -short.
func flagOrDefault(value, usual int) int {
	switch {
	case value > 0:
		return value
	case testing.Short():
		return usual / 8
	default:
		return usual
	}
}

// cpuTime returns the CPU time of this process.
func cpuTime() time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		return 0
	}
	return (time.Duration(usage.Utime.Nano()) + time.Duration(usage.Stime.Nano())).Round(time.Second)
}
