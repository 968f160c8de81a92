package program

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

// TestBackupAndRestore saves a snapshot while there are writes, and restores it in a new cluster.
func TestBackupAndRestore(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	c := servertest.NewCluster(t, 3)
	c.StartAll()
	vars := map[string]string{cli.ProfileEnv: c.Profile}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	dir := t.TempDir()
	file := filepath.Join(dir, "a.snapshot")
	do := func(code int, wantText string, args ...string) {
		t.Helper()
		got := runCommand(ctx, "", vars, args...)
		if got.exitCode != code || !strings.Contains(collapseSpaces(got.stdout+got.stderr), wantText) {
			t.Fatalf("%v: %+v, want code %d and %q", args, got, code, wantText)
		}
	}
	large := strings.Repeat("v", 150_000)
	for i := range 8 { // more than one part
		if got := runCommand(ctx, large, vars, "put", fmt.Sprintf("k%d", i)); got.exitCode != 0 {
			t.Fatalf("%+v", got)
		}
	}
	do(0, "ok", "incr", "n", "--by", "41")
	do(0, "created", "access", "add", "shop", "--write", "shop/")
	writing, written := context.WithCancel(ctx)
	writer := make(chan struct{})
	go func() {
		defer close(writer)
		for writing.Err() == nil {
			runCommand(ctx, "", vars, "incr", "m")
		}
	}()
	do(0, "ok 1 ", "incr", "keyed", "--request", "before the backup")
	do(0, "is sound:", "snapshot", "save", file)
	written()
	<-writer
	do(0, "ok", "put", "late", "1")
	do(0, "ok 2 ", "incr", "keyed", "--request", "after the backup")
	session := strings.TrimSpace(runCommand(ctx, "", vars, "session", "open", "-o", "raw").stdout)
	do(0, "ok", "put", "named", "1", "--request", session+"/1")
	_, token, found := strings.Cut(runCommand(ctx, "", vars, "watch", "late", "--state", "--count", "1").stderr, "--token ")
	snapshot := strings.TrimSpace(runCommand(ctx, "", vars, "snapshot", "create", "-o", "raw").stdout)
	if !found || session == "" || snapshot == "" {
		t.Fatalf("token %q, session %q, snapshot %q", token, session, snapshot)
	}
	do(1, "never overwritten", "snapshot", "save", file)
	piped := filepath.Join(dir, "piped.snapshot")
	if got := runCommand(ctx, "", vars, "snapshot", "save", "-"); got.exitCode != 0 || os.WriteFile(piped, []byte(got.stdout), 0o600) != nil {
		t.Fatalf("code %d, %s", got.exitCode, got.stderr)
	}
	do(0, "is sound:", "snapshot", "verify", piped)
	do(0, " UTC from cluster ", "snapshot", "verify", file)
	do(0, `"parts": 4`, "snapshot", "verify", file, "-o", "json")

	content, err := os.ReadFile(file)
	require.NoError(t, err)
	bad := filepath.Join(dir, "bad.snapshot")
	for _, damaged := range [][]byte{
		content[:len(content)/2], append(content[:len(content):len(content)], 0), flipBit(content, len(content)/2),
		flipBit(content, 3), flipBit(content, len(content)-1), content[:len(content)-32], nil,
	} {
		require.NoError(t, os.WriteFile(bad, damaged, 0o600))
		do(1, "not a sound snapshot", "snapshot", "verify", bad)
	}
	do(1, "not a sound snapshot", "form", "--restore", bad)
	do(1, "a restore never overwrites data", "form", "--restore", file)
	do(2, "--restore is empty", "form", "--restore", "")

	c.Configure = func(config *server.Config) { config.ComparePeriod = 500 * time.Millisecond }
	for i := range c.Servers {
		c.Crash(i)
		c.Wipe(i)
	}
	empty := []*servertest.EmptyReplica{c.StartEmpty(0), c.StartEmpty(1), c.StartEmpty(2)}
	do(0, `admin yes - - - shop - - "shop/"`, "form", "--restore", file)
	do(0, "is formed already", "form", "--restore", file)
	for i, r := range empty {
		r.Await()
		require.NoDirExists(t, filepath.Join(c.Config(i).Dir, "restore"))
	}
	c.Restart(0)
	// Old certificates stay valid. Tokens and other IDs that clients stored belong to a different lineage.
	do(0, "resync", "watch", "late", "--token", strings.Fields(token)[0], "--count", "1", "-o", "raw")
	do(cli.ExitOutcomeForgotten, "lineage", "put", "named", "2", "--request", session+"/1")
	do(1, "result purged (applied)", "incr", "keyed", "--request", "before the backup") // rule S15
	do(0, "1", "get", "keyed", "-o", "raw")
	do(0, "ok 2 ", "incr", "keyed", "--request", "after the backup")
	do(0, "2", "get", "keyed", "-o", "raw")
	do(1, "lineage", "session", "keep", session)
	do(1, "lineage", "get", "n", "--snapshot", snapshot)
	do(0, "gap - ", "history", "n")
	do(1, "the history has a gap", "undo", "keyed", "--since", "1h", "--yes")
	do(0, "41", "get", "n", "-o", "raw")
	do(0, large, "get", "k7", "-o", "raw")
	do(1, "does not exist", "get", "late", "-o", "raw")
	next := c.Servers[0].Status().Members.LineageID.VersionFloor() + 1
	do(0, fmt.Sprint("ok 42 ", next), "incr", "n")
	do(0, fmt.Sprint("ok - ", next), "put", "never seen", "1")

	// The user may have been removed after the backup. Setting its rights again, as scripts do, does not confirm it.
	putAsShop := []string{"put", "shop/1", "1", "--profile", filepath.Join(c.Dir, "shop.yaml")}
	do(0, "", "access", "add", "shop", "--write", "shop/")
	do(cli.ExitUnavailable, "epaxos access confirm", append(putAsShop, "--timeout", "1s")...)
	do(0, "have no access yet", "access", "list")
	do(cli.ExitFailed, "the users have no access", "check")
	do(0, "shop", "access", "confirm")
	do(0, "ok", putAsShop...)
	poll.Until(t, "the restored replicas to agree", func() (string, bool) {
		time.Sleep(200 * time.Millisecond) // each check connects to all replicas
		out := runCommand(ctx, "", vars, "check").stdout
		return out, strings.Contains(collapseSpaces(out), "data ok equal on replicas [1 2 3]")
	})
	do(0, " of 3 voters", "member", "list")
	do(0, `shop - - "shop/"`, "access", "list")
}

func flipBit(content []byte, at int) []byte {
	c := append([]byte(nil), content...)
	c[at] ^= 1
	return c
}

// TestFailedBackupLeavesNoFile checks that "snapshot save" does not wait for a replica that is down, and that no file
// is left behind.
func TestFailedBackupLeavesNoFile(t *testing.T) { // not in parallel: it sends a signal to its process
	c := servertest.NewCluster(t, 3)
	c.StartAll()
	defer c.Crash(0) // a clean shutdown would wait for a quorum
	vars := map[string]string{cli.ProfileEnv: c.Profile}
	backups := t.TempDir()
	save := func(flags ...string) commandResult {
		return runCommand(t.Context(), "", vars, append([]string{"snapshot", "save", filepath.Join(backups, "b")}, flags...)...)
	}
	if got := runCommand(t.Context(), "", vars, "put", "colour", "blue"); got.exitCode != cli.ExitOK {
		t.Fatalf("%+v", got)
	}
	c.Crash(2)
	if got := save("--replica", "3"); got.exitCode != cli.ExitUnavailable || !strings.Contains(got.stderr, "replica 3 does not respond") {
		t.Errorf("save from a replica that is down: %+v", got)
	}
	for _, args := range []string{"snapshot save b", "get colour", "range"} {
		got := runCommand(t.Context(), "", vars, append(strings.Fields(args), "--replica", "9")...)
		if got.exitCode != cli.ExitFailed || !strings.Contains(got.stderr, "replica 9 is not a member: the members are 1, 2, 3") {
			t.Errorf("%s from a replica that does not exist: %+v", args, got)
		}
	}

	c.Crash(1) // without a quorum, the backup cannot begin
	done := make(chan commandResult, 1)
	go func() { done <- save() }()
	poll.Until(t, "the partial backup", func() (any, bool) {
		files, err := os.ReadDir(backups)
		return err, len(files) > 0
	})
	require.NoError(t, syscall.Kill(os.Getpid(), syscall.SIGTERM))
	if got := <-done; got.exitCode != cli.ExitFailed || !strings.Contains(got.stderr, "terminated") {
		t.Errorf("interrupted: %+v", got)
	}
	if left, err := os.ReadDir(backups); err != nil || len(left) > 0 {
		t.Errorf("files are left: %v, %v", left, err)
	}
}

// TestSnapshotRead checks that get and range read from a snapshot until it is released.
func TestSnapshotRead(t *testing.T) {
	t.Parallel()
	profile := servertest.StartCluster(t, 3)
	vars := map[string]string{cli.ProfileEnv: profile}
	epaxos := func(code int, wantText string, args ...string) string {
		t.Helper()
		e := runCommand(t.Context(), "", vars, args...)
		if e.exitCode != code || !strings.Contains(e.stdout+e.stderr, wantText) {
			t.Fatalf("epaxos %v: code %d, want %d and %q\n%s%s", args, e.exitCode, code, wantText, e.stdout, e.stderr)
		}
		return e.stdout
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
