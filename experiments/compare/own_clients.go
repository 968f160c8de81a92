package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"time"

	"github.com/epaxos/epaxos/experiments/measure"
)

// fitsBench reports whether "epaxos bench" can send the load of a scenario.
func (s *scenario) fitsBench() bool { return s.kind == put && s.backgroundBytes == 0 }

// measureWithBench sends the load with the program of this side, so it also works for a baseline that our client cannot
// reach. The CPU time includes the handshakes, so it only uses one connection to each member.
func (s *scenario) measureWithBench(
	ctx context.Context, side *cluster, length time.Duration, seed int64,
) (measurement, error) {
	m := measurement{memberCount: float64(len(side.members)), seconds: length.Seconds()}
	at, clientCount := "each", s.clientCount/len(side.members)
	if clientCount == 0 {
		at, clientCount = "1", s.clientCount
	}
	command := exec.CommandContext(ctx, side.members[0].commandLine[0], "bench", "--profile", side.profilePath(),
		"--quiet", "--output=json", "--warmup=0s", "--duration", length.String(), "--seed", fmt.Sprint(seed+1),
		"--at", at, "--load", fmt.Sprint("closed:", clientCount), fmt.Sprint("--no-session=", s.noSession),
		"--uniform", "--keys", fmt.Sprint(cmp.Or(s.keyCount, 100_000)), "--value", fmt.Sprint(s.valueBytes))
	command.Stderr = os.Stderr
	before, err := side.usage()
	if err != nil {
		return m, err
	}
	output, err := command.Output()
	if err != nil {
		return m, fmt.Errorf("bench: %w", err)
	}
	var report struct {
		Latency  map[string]measure.Latency `json:"operations_ms"`
		Answered map[string]int             `json:"operations_answered"`
		Failures []struct {
			Cause      string
			Operations int
		}
	}
	if err := json.Unmarshal(output, &report); err != nil {
		return m, fmt.Errorf("read the report of bench: %w", err)
	}
	m.succeededCount, m.latency = report.Answered["put"], report.Latency["put"]
	for _, f := range report.Failures {
		m.failedCount, m.firstFailure = m.failedCount+f.Operations, cmp.Or(m.firstFailure, f.Cause)
	}
	after, err := side.usage()
	m.usage = after.since(before)
	return m, err
}
