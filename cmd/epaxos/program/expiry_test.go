package program

import (
	"strings"
	"testing"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/server/servertest"
)

func TestExpireCommand(t *testing.T) {
	t.Parallel()
	vars := map[string]string{cli.ProfileEnv: servertest.StartCluster(t, 1)}
	for _, step := range []struct {
		args string
		code int
		says string
	}{
		{"put a 1 --ttl 2h30m", cli.ExitOK, "a ok"},
		{"cas a 2 --expect 1 --keep-ttl", cli.ExitOK, "a ok"},
		{"get a", cli.ExitOK, "a expires in 2h"},
		{"expire a never", cli.ExitOK, "a ok"},
		{"get a", cli.ExitOK, "a ok 2"},
		{"add a --ttl 3h30m", cli.ExitOK, "a ok"},
		{"get a", cli.ExitOK, "a expires in 3h"},
		{"expire a 4h30m", cli.ExitOK, "a ok"},
		{"get a -o json", cli.ExitOK, `"expires": "2`},
		{"expire b 1s", cli.ExitFailed, "b not found"},
		{"expire a 30", cli.ExitUsage, "such as 30s"},
		{"put a 1 --ttl 0s", cli.ExitUsage, "at least 1ms"},
	} {
		e := runCommand(t.Context(), "", vars, strings.Fields(step.args)...)
		if e.exitCode != step.code || !strings.Contains(collapseSpaces(e.stdout+e.stderr), step.says) {
			t.Fatalf("epaxos %s: %+v, want code %d and %q", step.args, e, step.code, step.says)
		}
	}
}
