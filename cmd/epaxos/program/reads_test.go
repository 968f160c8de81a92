package program

import (
	"strings"
	"testing"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

// TestReadsCommands sets local readers, and follows them through membership changes.
func TestReadsCommands(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	c := newClusterWithoutAnchor(t, 3)
	c.StartAll()
	try := func(code int, wantText, line string) (commandResult, bool) {
		got := runCommand(t.Context(), "", map[string]string{cli.ProfileEnv: c.Profile}, strings.Fields(line)...)
		return got, got.exitCode == code && strings.Contains(collapseSpaces(got.stdout+got.stderr), wantText)
	}
	do := func(code int, wantText, line string) {
		t.Helper()
		if got, ok := try(code, wantText, line); !ok {
			t.Fatalf("%s: %+v, want code %d and %q", line, got, code, wantText)
		}
	}
	await := func(wantText, line string) {
		t.Helper()
		poll.Until(t, wantText, func() (commandResult, bool) { return try(cli.ExitOK, wantText, line) })
	}
	do(0, "no prefix has local readers", "reads list")
	do(0, `"prefixes":`, "reads list -o json")
	do(2, "at most 256 bytes", "reads set --at 1 "+strings.Repeat("k", 257))
	do(2, `"at" not set`, "reads set config/")
	do(2, "must be a list of IDs or names", "reads set config/ --at 1,")
	do(1, `no replica has the ID or name "mars": the voters are 1 (n1), 2 (n2), 3 (n3)`, "reads set config/ --at n1,mars")
	do(0, `prefix "config/" is read locally at replicas 1, 3 from epoch 2 on`, "reads set config/ --at 3,n1")
	do(0, "nothing was changed", "reads set config/ --at 1,3")
	do(0, "ok", "put config/a blue")
	await("1 local reader", "get config/a --replica 1")
	await(`"local":`, "get config/a --replica 1 -o json")
	await("PREFIX READER NAME GRANTS config/ 1 n1 yes config/ 3", "reads list")
	await("REPLICA LOCAL READER GRANTS LOCAL READS READER WAITS 1 yes yes", "status")

	c.Crash(2)
	addReplica(t.Context(), t, c, "n3 was replaced", "replace", "n3")
	await("config/ 1 n1 yes config/ 4 n3 yes", "reads list")
	do(0, "it was a local reader", "member remove n3")
	do(0, "nothing was changed", "reads set config/ --at 1")
	do(0, `prefix "config/" has no local readers from epoch`, "reads remove config/")
	do(0, "nothing was changed", "reads remove config/")
	do(0, "1 quorum", "get config/a --replica 1")
}
