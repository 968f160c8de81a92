package sim

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// Explain describes a failed run. It runs the options again to check that the failure is deterministic, searches for a
// smaller run with the same violation, and returns a text with the violation, the commands to replay both runs, and the
// lines of the trace that are likely to be relevant. If whole is set, it returns all lines and does not search.
func Explain(options Options, first Report, failed error, whole bool) string {
	var found *Violation
	if !errors.As(failed, &found) {
		return failed.Error()
	}
	if again, err := Run(options); err == nil || again.Fingerprint != first.Fingerprint {
		return fmt.Sprintf("seed %d: violation of integrity: the run is not deterministic: first %x and %v, then %x and %v",
			options.Seed, first.Fingerprint, failed, again.Fingerprint, err)
	}
	small := ShrinkResult{Options: options, Violation: found}
	if !whole {
		small = Shrink(options, found, shrinkAttempts)
	}
	logged := small.Options
	logged.Trace = true
	_, err := Run(logged)
	if !errors.As(err, &small.Violation) {
		return fmt.Sprintf("%v\nthe smaller run does not fail with a trace: %s", failed, small.Options.ReplayCommand())
	}
	lines := small.Violation.Trace
	if !whole {
		lines = relevantLines(lines, small.Violation.Text)
	}
	return fmt.Sprintf("%v\nreplay: %s\nsmaller run, found in %d attempts: %v\nreplay: %s\n%s",
		failed, options.ReplayCommand(),
		small.Attempts, small.Violation, small.Options.ReplayCommand(), strings.Join(lines, "\n"))
}

const (
	shrinkAttempts = 300
	traceTailLines = 60
)

var instancePattern = regexp.MustCompile(`\b\d+\.\d+\b`)

// relevantLines returns the lines about restarts, faults and the instances that a violation names, and the last lines.
func relevantLines(lines []string, violation string) []string {
	about := map[string]bool{}
	for _, id := range instancePattern.FindAllString(violation, -1) {
		about[id] = true
	}
	var kept []string
	for i, line := range lines {
		if i >= len(lines)-traceTailLines || isRelevant(line, about) {
			kept = append(kept, line)
		}
	}
	return kept
}

func isRelevant(line string, about map[string]bool) bool {
	_, description, _ := strings.Cut(strings.TrimSpace(line), " ")
	for _, start := range []string{"fault", "crash", "start", "healed", "ordinary", "recovery"} {
		if strings.HasPrefix(description, start) {
			return true
		}
	}
	for _, id := range instancePattern.FindAllString(description, -1) {
		if about[id] {
			return true
		}
	}
	return strings.Contains(description, "is lost")
}
