package main

import (
	"strings"
	"testing"
)

// TestSnapshotRead checks that get and range read from a snapshot until it is released.
func TestSnapshotRead(t *testing.T) {
	profile := startReplicas(t, 3)
	vars := map[string]string{profileEnv: profile}
	epaxos := func(code int, wantText string, args ...string) string {
		t.Helper()
		e := invoke(t.Context(), "", vars, args...)
		if e.code != code || !strings.Contains(e.out+e.err, wantText) {
			t.Fatalf("epaxos %v: code %d, want %d and %q\n%s%s", args, e.code, code, wantText, e.out, e.err)
		}
		return e.out
	}
	epaxos(exitOK, "", "put", "k", "old")
	snapshot := strings.TrimSpace(epaxos(exitOK, "", "snapshot", "create", "--ttl", "5m", "-o", "raw"))
	epaxos(exitOK, "", "put", "k", "new")
	epaxos(exitOK, "", "put", "l", "new")
	epaxos(exitOK, "old", "get", "k", "--snapshot", snapshot, "--replica", "2")
	epaxos(exitOK, "local", "get", "k", "--snapshot", snapshot)
	if out := epaxos(exitOK, "old", "range", "--snapshot", snapshot); strings.Contains(out, "new") {
		t.Errorf("violation of linearizability: in the snapshot there is %s", out)
	}
	epaxos(exitUsage, "--snapshot", "get", "k", "--snapshot", snapshot, "--consistency", "stale")
	epaxos(exitUsage, "--snapshot", "get", "k", "--snapshot", "x")
	epaxos(exitUsage, "--ttl", "snapshot", "create", "--ttl", "2h")
	epaxos(exitUsage, "snapshot", "snapshot", "release", "x")
	epaxos(exitOK, "released", "snapshot", "release", snapshot)
	epaxos(exitFailed, "snapshot gone", "get", "k", "--snapshot", snapshot)
}
