package program

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

// TestLeaseCommand checks that only the keys of a lease are deleted when it ends.
func TestLeaseCommand(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	vars := map[string]string{cli.ProfileEnv: servertest.StartCluster(t, longtest.Pick(1, 3))}
	epaxos := func(code int, wantText, in string, args ...string) string {
		t.Helper()
		e := runCommand(t.Context(), in, vars, args...)
		if e.exitCode != code || !strings.Contains(collapseSpaces(e.stdout+e.stderr), wantText) {
			t.Fatalf("epaxos %v: %+v, want code %d and %q", args, e, code, wantText)
		}
		return e.stdout
	}
	grant := func() string { return strings.TrimSpace(epaxos(cli.ExitOK, "", "", "lease", "grant", "-o", "raw")) }
	lease, other := grant(), grant()
	epaxos(cli.ExitOK, "a ok", "", "put", "a", "1", "--lease", lease)
	epaxos(cli.ExitOK, "b ok", "", "put", "b", "1", "--if-absent", "--lease", lease)
	epaxos(cli.ExitOK, "b ok", "", "cas", "b", "2", "--version", "1", "--lease", lease)
	epaxos(cli.ExitOK, "c ok", "", "put", "c", "1", "--lease", lease)
	epaxos(cli.ExitOK, "c ok", "", "put", "c", "2")
	epaxos(cli.ExitOK, "put d ok", "if-lease a = "+lease+"\nif-lease c = -\nthen put d 1 under "+lease, "txn")
	epaxos(cli.ExitOK, `"lease": "`+lease+`"`, "", "get", "a", "-o", "json")
	epaxos(cli.ExitOK, lease+" alive 1m0s 3 keys a b d", "", "lease", "show", lease)
	epaxos(cli.ExitOK, `"keys": [ "a", "b", "d" ]`, "", "lease", "show", lease, "-o", "json")
	epaxos(cli.ExitOK, lease+" alive 1m0s", "", "lease", "keep", lease)
	epaxos(cli.ExitOK, lease+" 60s ", "", "lease", "list")
	epaxos(cli.ExitOK, `"keys": 3`, "", "lease", "list", "-o", "json")
	leaked := grant()
	epaxos(cli.ExitOK, other+" revoked - "+leaked+" revoked -", "", "lease", "revoke", other, leaked)
	another := grant()
	epaxos(cli.ExitFailed, another+" revoked - epaxos: there is no lease "+other, "", "lease", "revoke", other, another)
	epaxos(cli.ExitFailed, "there is no lease "+other, "", "lease", "revoke", other)
	epaxos(cli.ExitFailed, "the lease is gone", "", "put", "a", "2", "--lease", other)
	epaxos(cli.ExitFailed, `(put "a"): the lease is gone`, "then put a 2 under "+other, "txn")
	epaxos(cli.ExitUsage, "--lease", "", "put", "a", "2", "--lease", "x")
	epaxos(cli.ExitUsage, "--ttl", "", "lease", "grant", "--ttl", "1ms")
	epaxos(cli.ExitUsage, "--ttl", "", "lease", "grant", "--ttl", "48h")
	epaxos(cli.ExitUsage, "", "", "lease", "keep", "x")

	file := filepath.Join(t.TempDir(), "a.snapshot")
	epaxos(cli.ExitOK, "is sound", "", "snapshot", "save", file)

	kept := strings.TrimSpace(epaxos(cli.ExitOK, "", "", "lease", "grant", "--ttl", "4s", "-o", "raw"))
	epaxos(cli.ExitOK, "k ok", "", "put", "k", "1", "--lease", kept)
	ctx, interrupt := context.WithCancel(t.Context())
	done := make(chan commandResult, 1)
	go func() { done <- runCommand(ctx, "", vars, "lease", "keep", kept, "--loop") }()
	select {
	case e := <-done:
		t.Errorf("keep --loop ends by itself: %+v", e)
	case <-time.After(5 * time.Second): // longer than the time to live
	}
	epaxos(cli.ExitOK, "k ok", "", "get", "k")
	interrupt()
	if e := <-done; e.exitCode != cli.ExitOK || !strings.Contains(e.stdout, kept) {
		t.Errorf("interrupted, keep --loop ends with %+v", e)
	}
	go func() { done <- runCommand(t.Context(), "", vars, "lease", "keep", kept, "--loop") }()
	epaxos(cli.ExitOK, "revoked", "", "lease", "revoke", kept)
	if e := <-done; e.exitCode != cli.ExitFailed || !strings.Contains(e.stderr, "the lease is gone") {
		t.Errorf("of a lease that was revoked, keep --loop says %+v", e)
	}

	epaxos(cli.ExitOK, "revoked", "", "lease", "revoke", lease)
	epaxos(cli.ExitFailed, "a not found", "", "get", "a")
	epaxos(cli.ExitFailed, "d not found", "", "get", "d")
	epaxos(cli.ExitOK, "c ok 2", "", "get", "c")
	epaxos(cli.ExitFailed, "the lease is gone", "", "lease", "show", lease)
	checkRestoreEndsLeases(t, file)
}

// checkRestoreEndsLeases checks that leases and their keys end soon after a restore, and that versions continue.
func checkRestoreEndsLeases(t *testing.T, file string) {
	c := servertest.NewCluster(t, 1)
	c.Wipe(0)
	c.StartEmpty(0)
	vars := map[string]string{cli.ProfileEnv: c.Profile} // it has another authority
	if e := runCommand(t.Context(), "", vars, "form", "--restore", file); e.exitCode != cli.ExitOK {
		t.Fatalf("%+v", e)
	}
	poll.Until(t, "the restored lease to end", func() (commandResult, bool) {
		e := runCommand(t.Context(), "", vars, "get", "b")
		return e, e.exitCode != cli.ExitOK
	})
	for _, c := range []struct {
		says string
		code int
		args []string
	}{
		{"b not found", cli.ExitFailed, []string{"get", "b"}},
		{"c ok 2 ", cli.ExitOK, []string{"get", "c"}},
		{"b ok - ", cli.ExitOK, []string{"put", "b", "3"}},
	} {
		if e := runCommand(t.Context(), "", vars, c.args...); e.exitCode != c.code || !strings.Contains(collapseSpaces(e.stdout), c.says) {
			t.Errorf("restored, %v: %+v, want %q", c.args, e, c.says)
		}
	}
}
