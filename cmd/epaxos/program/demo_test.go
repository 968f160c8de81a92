package program

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

func TestDemoUsage(t *testing.T) {
	for _, c := range []struct {
		args []string
		why  string
	}{
		{[]string{"--replicas", "4"}, "use 3, 5 or 7"},
		{[]string{"--kill", "2"}, "need REPLICA@TIME, such as 2@5s"},
		{[]string{"--kill", "9@1s"}, "there are replicas 1 to 5"},
		{[]string{"--rtt", "wan9"}, "wan3, wan5, wan7, none, or a file"},
		{[]string{"--conflict", "many"}, "invalid argument"},
		{[]string{"--writes", "101"}, "need a percentage"},
		{[]string{"--replica", "3"}, "unknown flag"},
		{[]string{"3"}, "unknown command"},
	} {
		end := runCommand(t.Context(), "", nil, append([]string{"demo"}, c.args...)...)
		if end.exitCode != cli.ExitUsage || !strings.Contains(end.stderr, c.why) || end.stdout != "" {
			t.Errorf("%v: exit code %d, output %q, error %q; want an error about %q", c.args, end.exitCode, end.stdout, end.stderr, c.why)
		}
	}
}

func TestDemoFailsWithoutTempDir(t *testing.T) {
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "absent"))
	end := runCommand(t.Context(), "", nil, "demo")
	if end.exitCode != cli.ExitFailed || !strings.Contains(end.stderr, "make a directory for the replicas") {
		t.Errorf("exit code %d, error %q", end.exitCode, end.stderr)
	}
}
