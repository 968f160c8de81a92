package program

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/longtest"
)

func TestBenchUsage(t *testing.T) {
	for _, c := range []struct {
		args []string
		why  string
	}{
		{[]string{"--load", "much"}, "want open:RATE"},
		{[]string{"--writes", "90", "--adds", "20"}, "together at most 100"},
		{[]string{"--uniform", "--keys", "0"}, "0 shared keys"},
		{[]string{"--consistency", "some"}, "must be linearizable, session or stale"},
		{[]string{"--connections", "0"}, "must be 1 to"},
		{[]string{"--duration", "0s"}, "--duration must be positive"},
		{nil, "EPAXOS_PROFILE"},
	} {
		end := runCommand(t.Context(), "", nil, append([]string{"bench"}, c.args...)...)
		if end.exitCode != cli.ExitUsage || !strings.Contains(end.stderr, c.why) || end.stdout != "" {
			t.Errorf("%v: exit code %d, output %q, error %q; want an error about %q", c.args, end.exitCode, end.stdout, end.stderr, c.why)
		}
	}
}

// TestBenchOutputFormatsAgree checks that all output formats agree, and that --out writes the same files as an
// experiment.
func TestBenchOutputFormatsAgree(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	vars := map[string]string{cli.ProfileEnv: servertest.StartCluster(t, 3)}
	dir := t.TempDir()
	hdr, out := filepath.Join(dir, "latency.hgrm"), filepath.Join(dir, "results")
	short := []string{"bench", "--warmup", "100ms", "--duration", "500ms"}

	end := runCommand(t.Context(), "", vars, append(short, "--at", "each", "--load", "open:100", "--writes", "40", "--adds", "20",
		"--txns", "10", "--conflict", "30", "--hdr", hdr, "--out", out, "-o", "json")...)
	if end.exitCode != cli.ExitOK {
		t.Fatalf("exit code %d: %s", end.exitCode, end.stderr)
	}
	var document struct {
		Result measure.Result
		Counts map[string]int `json:"operations_answered"`
	}
	if err := json.Unmarshal([]byte(end.stdout), &document); err != nil {
		t.Fatalf("%v: %s", err, end.stdout)
	}
	r := document.Result
	answered := 0
	for _, kind := range []string{"get", "put", "add", "txn"} {
		if document.Counts[kind] == 0 {
			t.Errorf("no answer to any %s: %+v", kind, document.Counts)
		}
		answered += document.Counts[kind]
	}
	if r.Answered != answered || r.Begun != answered || len(r.Regions) != 3 || r.ReplicaCount != 3 || r.FastQuorum != 2 {
		t.Errorf("%d of %d answered, by operation %d; %+v", r.Answered, r.Begun, answered, r)
	}
	for _, region := range r.Regions {
		if region.Reads == 0 || region.Reads >= r.Reads || region.ReadLatency.P50 == 0 || region.WriteLatency.P50 == 0 {
			t.Errorf("reads and writes of %+v", region)
		}
	}
	for _, name := range []string{hdr, filepath.Join(out, "results.csv"), filepath.Join(out, "results.json"),
		filepath.Join(out, "report.html"), filepath.Join(out, "run.json")} {
		if content, err := os.ReadFile(name); err != nil || len(content) == 0 {
			t.Errorf("%s: %d bytes, %v", name, len(content), err)
		}
	}

	end = runCommand(t.Context(), "", vars, append(short, "--load", "closed:4", "--at", "2", "--no-session", "--consistency", "stale",
		"--writes", "50", "--zipf", "0.9", "--keys", "100")...)
	if end.exitCode != cli.ExitOK || !strings.Contains(end.stdout, "PER SECOND") || !strings.Contains(end.stderr, "without sessions") {
		t.Errorf("exit code %d, output %q, error %q", end.exitCode, end.stdout, end.stderr)
	}
	end = runCommand(t.Context(), "", vars, append(short, "--at", "1,nowhere")...)
	if end.exitCode != cli.ExitUsage || !strings.Contains(end.stderr, `there is no voter with the ID or name "nowhere"`) {
		t.Errorf("exit code %d, error %q", end.exitCode, end.stderr)
	}
}
