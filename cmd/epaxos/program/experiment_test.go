package program

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

func TestExperimentUsage(t *testing.T) {
	for _, c := range []struct {
		args []string
		why  string
	}{
		{[]string{"conflict-rate", "--protocols", "raft"}, "unknown: use epaxos, epaxos-plain"},
		{[]string{"conflict-rate", "--protocols", "epaxos-f2e2", "--replicas", "3"}, "too small for f=2 e=2"},
		{[]string{"conflict-rate", "--replicas", "9"}, "has 5 sites, but there are 9 replicas"},
		{[]string{"conflict-rate", "--replicas", "some"}, "is not a number"},
		{[]string{"conflict-rate", "--replicas", "3.5"}, "is not a whole number"},
		{[]string{"conflict-rate", "--conflicts", "none"}, "specify at least one conflict rate"},
		{[]string{"family", "--mode", "warp"}, "must be sim, real or both"},
		{[]string{"family", "--mode", "real", "--sync", "1ms"}, "--sync requires --mode sim"},
		{[]string{"family", "--rtt", "nowhere"}, "use one of [sosp13"},
		{[]string{"family", "--load", "much"}, "want open:RATE"},
		{[]string{"family", "--repeat", "0"}, "must be 1 to 1000"},
		{[]string{"plan", "--load", "closed:3"}, "a plan needs a rate"},
		{[]string{"plan", "--protocols", "fastpaxos"}, "plan supports"},
		{[]string{"family", "--check"}, "--check requires --mode both"},
		{[]string{"workloads", "--workloads", "g"}, "use each of a, b"},
		{[]string{"family", "--requests"}, "--requests requires --out"},
		{[]string{"family", "--sites", "CA,Moon"}, `"Moon" is none of`},
		{[]string{"family", "--sites", "CA,VA,EU"}, "has 3 sites, but there are 5 replicas"},
		{[]string{"family", "3"}, "unknown command"},
	} {
		end := runCommand(t.Context(), "", nil, append([]string{"experiment"}, c.args...)...)
		if end.exitCode != cli.ExitUsage || !strings.Contains(end.stderr, c.why) || end.stdout != "" {
			t.Errorf("%v: exit code %d, output %q, error %q; want an error about %q", c.args, end.exitCode, end.stdout, end.stderr, c.why)
		}
	}
}

func TestExperimentRuns(t *testing.T) {
	out := filepath.Join(t.TempDir(), "results")
	end := runCommand(t.Context(), "", nil, "experiment", "conflict-rate", "--replicas", "3", "--protocols", "epaxos,multipaxos",
		"--conflicts", "0,50", "--duration", "500ms", "--warmup", "200ms", "--out", out)
	if end.exitCode != 0 || !strings.Contains(end.stdout, "Multi-Paxos") || !strings.Contains(end.stderr, "4 of 4 runs") {
		t.Fatalf("exit code %d, output %q, error %q", end.exitCode, end.stdout, end.stderr)
	}
	for _, name := range []string{"results.csv", "results.json", "report.html", "run.json", "conflict-rate-latency.svg"} {
		if content, err := os.ReadFile(filepath.Join(out, name)); err != nil || len(content) == 0 {
			t.Errorf("%s: %d bytes, %v", name, len(content), err)
		}
	}
}

func TestExperimentRunsAgainWithoutItsTable(t *testing.T) {
	table, first, second := filepath.Join(t.TempDir(), "rtt.csv"), t.TempDir(), t.TempDir()
	require.NoError(t, os.WriteFile(table, []byte(";Gap;A;B;C, D\nA;;1;20;30\nB;;21;1;40\nC, D;;31;;1\n"), 0o600))
	end := runCommand(t.Context(), "", nil, "experiment", "conflict-rate", "--replicas", "3", "--protocols", "epaxos",
		"--conflicts", "50", "--duration", "500ms", "--warmup", "0s", "--seed", "7", "--rtt", table, "--out", first, "--requests",
		"--sites", `"C, D",A,B`)
	require.Zero(t, end.exitCode, end.stderr)
	require.Contains(t, end.stderr, "note: the directions of a round trip differ by up to 1 ms")
	require.NoError(t, os.Remove(table))
	end = runCommand(t.Context(), "", nil, "experiment", "rerun", filepath.Join(first, "run.json"), "--out", second, "--requests")
	require.Zero(t, end.exitCode, end.stderr)
	for _, name := range []string{"results.csv", "results.json", "requests.csv", "report.html"} {
		want, err := os.ReadFile(filepath.Join(first, name))
		require.NoError(t, err)
		got, err := os.ReadFile(filepath.Join(second, name))
		require.NoError(t, err)
		require.Equal(t, string(want), string(got), name)
	}
}
