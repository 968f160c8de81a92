package sim

import (
	"fmt"
	"slices"
	"strings"
)

// ShrinkResult is a smaller run that violates the same invariant.
type ShrinkResult struct {
	Options   Options
	Violation *Violation
	Attempts  int
}

// shrinker searches for a smaller run. Since runs are cheap and their random streams are independent, we do not need
// anything more advanced than trying.
type shrinker struct {
	best        Options
	violation   *Violation
	attempts    int
	attemptsMax int
}

// Shrink tries to remove replicas, requests and faults from a failed run, using at most the given number of attempts.
// If a smaller run violates another invariant, it is ignored, since this would be a different bug.
func Shrink(options Options, found *Violation, attempts int) ShrinkResult {
	s := &shrinker{best: options, violation: found, attemptsMax: attempts}
	s.best.drawSetup()
	s.best.Trace = false
	if s.best.KeepFaults == nil {
		s.best.KeepFaults = allFaultIndices(s.best)
	}
	s.shrinkEpochs()
	s.shrinkReplicas()
	s.shrinkFaults() // first, because a run with few requests needs more faults to last long enough
	s.shrinkRequests()
	s.shrinkFaults()
	return ShrinkResult{Options: s.best, Violation: s.violation, Attempts: s.attempts}
}

func allFaultIndices(o Options) []int {
	setup := o.drawSetup()
	keep := make([]int, len(drawPlan(o, &setup)))
	for i := range keep {
		keep[i] = i
	}
	return keep
}

// try keeps a candidate if it violates the same invariant.
func (s *shrinker) try(candidate Options) bool {
	if s.attempts >= s.attemptsMax {
		return false
	}
	s.attempts++
	_, err := Run(candidate)
	found, failed := err.(*Violation) //nolint:errorlint // Run wraps nothing
	if !failed || found.Invariant != s.violation.Invariant {
		return false
	}
	s.best, s.violation = candidate, found
	return true
}

// shrinkEpochs tries to remove all membership changes. Their faults are the last ones in a plan.
func (s *shrinker) shrinkEpochs() {
	candidate := s.best
	if setup := candidate.drawSetup(); !setup.changesMembers || setup.retainBytes > 0 {
		return
	}
	candidate.Epochs = EpochsOne
	all := len(allFaultIndices(candidate))
	candidate.KeepFaults = slices.DeleteFunc(slices.Clone(candidate.KeepFaults), func(i int) bool { return i >= all })
	if s.try(candidate) {
		return
	}
	s.best.Epochs = EpochsMany
}

func (s *shrinker) shrinkReplicas() {
	for n := 1; n < s.best.Replicas; n++ {
		candidate := s.best
		candidate.Replicas = n
		if s.try(candidate) {
			return
		}
	}
}

func (s *shrinker) shrinkRequests() {
	for step := s.best.Commands / 2; step > 0; step /= 2 {
		for s.best.Commands > step {
			candidate := s.best
			candidate.Commands -= step
			if !s.try(candidate) {
				break
			}
		}
	}
}

// shrinkFaults removes smaller and smaller parts of the plan (delta debugging).
func (s *shrinker) shrinkFaults() {
	for size := len(s.best.KeepFaults); size > 0; size /= 2 {
		for from := 0; from < len(s.best.KeepFaults); {
			candidate := s.best
			candidate.KeepFaults = slices.Delete(slices.Clone(s.best.KeepFaults), from, min(from+size, len(s.best.KeepFaults)))
			if !s.try(candidate) {
				from += size
			}
		}
	}
}

// ReplayCommand returns the command that runs these options again.
func (o Options) ReplayCommand() string {
	what := "'TestSeeds$' ./verification/sim -args -runs=1"
	if o.CountingWorkload {
		what = "TestIncrementsApplyOnce ./verification/sim -args -increments=1"
	}
	if o.WatchWorkload {
		what = "TestWatchesMissNoChange ./verification/sim -args -reconnects=1"
	}
	command := fmt.Sprintf("go test -count=1 -v -run %s -seed=%d", what, o.Seed)
	if o.Replicas > 0 {
		command += fmt.Sprintf(" -replicas=%d", o.Replicas)
	}
	if o.Commands > 0 {
		command += fmt.Sprintf(" -commands=%d", o.Commands)
	}
	if o.Contended {
		command += " -contended"
	}
	if o.Renewals {
		command += " -renewals"
	}
	if o.LocalReads {
		command += " -local-reads"
	}
	if o.Jobs {
		command += " -queue"
	}
	if o.Calls {
		command += " -calls"
	}
	if o.Keys {
		command += " -keys"
	}
	if o.Copies {
		command += " -copies"
	}
	switch o.Epochs {
	case EpochsMany:
		command += " -epochs=many"
	case EpochsOne:
		command += " -epochs=one"
	}
	if o.KeepFaults != nil {
		command += " -keep=" + FormatKeep(o.KeepFaults)
	}
	return command
}

// FormatKeep formats indices of faults for the -keep flag.
func FormatKeep(keep []int) string {
	if len(keep) == 0 {
		return "none"
	}
	return strings.Trim(strings.Join(strings.Fields(fmt.Sprint(keep)), ","), "[]")
}
