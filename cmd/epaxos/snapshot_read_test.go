package main

import (
	"strings"
	"testing"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/server/servertest"
)

// TestSnapshotRead checks that get and range read from a snapshot until it is released.
func TestSnapshotRead(t *testing.T) {
	t.Parallel()
	profile := servertest.StartCluster(t, 3)
	vars := map[string]string{cli.ProfileEnv: profile}
	epaxos := func(code int, wantText string, args ...string) string {
		t.Helper()
		e := invoke(t.Context(), "", vars, args...)
		if e.code != code || !strings.Contains(e.out+e.err, wantText) {
			t.Fatalf("epaxos %v: code %d, want %d and %q\n%s%s", args, e.code, code, wantText, e.out, e.err)
		}
		return e.out
	}
	epaxos(cli.ExitOK, "", "put", "k", "old")
	snapshot := strings.TrimSpace(epaxos(cli.ExitOK, "", "snapshot", "create", "--ttl", "5m", "-o", "raw"))
	epaxos(cli.ExitOK, "", "put", "k", "new")
	epaxos(cli.ExitOK, "", "put", "l", "new")
	epaxos(cli.ExitOK, "old", "get", "k", "--snapshot", snapshot, "--replica", "2")
	epaxos(cli.ExitOK, "local", "get", "k", "--snapshot", snapshot)
	if out := epaxos(cli.ExitOK, "old", "range", "--snapshot", snapshot); strings.Contains(out, "new") {
		t.Errorf("violation of linearizability: in the snapshot there is %s", out)
	}
	epaxos(cli.ExitUsage, "--snapshot", "get", "k", "--snapshot", snapshot, "--consistency", "stale")
	epaxos(cli.ExitUsage, "--snapshot", "get", "k", "--snapshot", "x")
	epaxos(cli.ExitUsage, "--ttl", "snapshot", "create", "--ttl", "2h")
	epaxos(cli.ExitUsage, "snapshot", "snapshot", "release", "x")
	epaxos(cli.ExitOK, "released", "snapshot", "release", snapshot)
	epaxos(cli.ExitFailed, "snapshot gone", "get", "k", "--snapshot", snapshot)
}
