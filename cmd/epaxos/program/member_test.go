package program

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	clientprofile "github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

// addReplica starts an empty replica with a name, and runs "member add" or "member replace" for it.
func addReplica(
	ctx context.Context, t *testing.T, c *servertest.Cluster, wantText, command, name string, flags ...string,
) *server.Server {
	t.Helper()
	empty, args := c.StartEmpty(c.NewReplica(name)), append([]string{"member", command, name}, flags...)
	got := runCommand(ctx, "", map[string]string{cli.ProfileEnv: c.Profile}, args...)
	if got.exitCode != cli.ExitOK || !strings.Contains(collapseSpaces(got.stdout), wantText) {
		t.Fatalf("%v: %+v, want %q", args, got, wantText)
	}
	return empty.Await()
}

// newClusterWithoutAnchor is for tests that count epochs. On a busy machine, replicas seem to be in different sites, and
// would begin an epoch to choose an anchor.
func newClusterWithoutAnchor(t *testing.T, replicas int) *servertest.Cluster {
	c := servertest.NewCluster(t, replicas)
	c.Configure = func(config *server.Config) { config.Limits.Homes = 0 }
	return c
}

// TestMemberCommands adds, promotes, replaces and removes replicas, using one command each.
func TestMemberCommands(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	c := newClusterWithoutAnchor(t, 3)
	c.StartAll()
	profile := c.Profile
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	vars := map[string]string{cli.ProfileEnv: profile}
	do := func(code int, wantText string, args ...string) commandResult {
		t.Helper()
		got := runCommand(ctx, "", vars, args...)
		if got.exitCode != code || !strings.Contains(collapseSpaces(got.stdout+got.stderr), wantText) {
			t.Fatalf("%v: %+v, want code %d and %q", args, got, code, wantText)
		}
		return got
	}
	do(0, "ok", "put", "colour", "blue")
	do(0, "epoch 1 of 3 voters, f=1, e=1; quorums: 2 slow, 2 fast; format level", "member", "list")
	fourth := addReplica(ctx, t, c, "tokyo becomes a voter in epoch 3", "add", "tokyo")
	do(0, "tokyo is a voter", "member", "add", "tokyo")
	do(0, "4 tokyo", "member", "list")
	if s := fourth.StatusNow(); s.Role != clients.RoleVoter || s.Members.Epoch != 3 || s.Name != "tokyo" {
		t.Errorf("the fourth replica: %+v", s)
	}
	do(0, "blue", "get", "colour", "-o", "raw", "--endpoint", fourth.Status().Members.Voters[3].Addr)
	c.StartEmpty(c.NewReplica("n5"))
	for _, command := range []string{"status", "member list", "check"} {
		poll.Until(t, command+" to show the empty replica", func() (commandResult, bool) {
			got := runCommand(ctx, "", vars, strings.Fields(command)...)
			return got, strings.Contains(got.stdout, `run "epaxos member add n5"`)
		})
	}
	do(0, "n5 is a learner", "member", "add", "n5", "--learner")
	do(0, "5 n5 127.0.0.1", "member", "list")
	do(0, "n5 becomes a voter in epoch 5", "member", "promote", "n5")
	do(0, "epoch 5 of 5 voters, f=2, e=2", "member", "list")
	do(0, "f=1, e=1 from epoch 6 on", "member", "set", "--f", "1")
	do(1, "need n >=", "member", "set", "--f", "3")
	do(0, "f=2, e=2", "member", "set", "--f", "2")

	do(0, "tokyo works, and no replica waits", "member", "replace", "tokyo")
	do(1, "no member is called lima: add it", "member", "replace", "lima")
	fourth.Abort()
	addReplica(ctx, t, c, "tokyo was replaced, and is now replica 6", "replace", "tokyo")
	do(0, "removed n5 in epoch", "member", "remove", "n5")
	do(1, "n5 is not a member", "member", "remove", "n5")
	do(3, "lima has not asked to join", "member", "add", "lima", "--timeout", "3s")
	do(0, "blue", "get", "colour", "-o", "raw")

	if m := fourth.Status().Members; len(m.Voters) == 0 {
		t.Error("the status of a replica that has ended is gone")
	}

	// The new members must be in the profile, so that clients don't need the original replicas to find them.
	for _, id := range []string{"n1", "2"} {
		do(0, "updated the addresses in", "member", "remove", id, "--force")
	}
	do(0, "of 2 voters, f=0", "member", "list")
	do(1, "replica 3 would be the only voter", "member", "remove", "tokyo")
}

// TestUnreachableAddress gives the only replica an address that does not respond. The profile must stay usable.
func TestUnreachableAddress(t *testing.T) {
	t.Parallel()
	profile := servertest.StartCluster(t, 1)
	vars := map[string]string{cli.ProfileEnv: profile}
	do := func(code int, wantText string, args ...string) commandResult {
		t.Helper()
		got := runCommand(t.Context(), "", vars, args...)
		if got.exitCode != code || !strings.Contains(collapseSpaces(got.stdout+got.stderr), wantText) {
			t.Fatalf("%v: %+v, want code %d and %q", args, got, code, wantText)
		}
		return got
	}
	here, nowhere := memberAddr(t, do(0, "", "member", "list", "-o", "json"), 0), servertest.FreeAddr(t)
	do(0, "to undo this: epaxos member update n1 --addr "+here, "member", "update", "1", "--addr", nowhere)
	do(0, "ok", "put", "colour", "blue")
	do(0, "1 n1 "+nowhere, "member", "update", "1", "--addr", nowhere)
	do(0, "ok", "put", "colour", "red")
	do(0, "updated the addresses", "member", "update", "1", "--addr", here)
	if access, err := clientprofile.Load(profile); err != nil || !slices.Equal(access.Endpoints, []string{here}) {
		t.Errorf("the profile contains %v, %v; want only %s", access.Endpoints, err, here)
	}
}

// TestAllAddressesChange checks that addresses can be corrected if most voters do not respond at the old ones.
func TestAllAddressesChange(t *testing.T) {
	longtest.Only(t, "waits for several timeouts")
	t.Parallel()
	vars := map[string]string{cli.ProfileEnv: servertest.StartCluster(t, 3)}
	do := func(wantText string, args ...string) commandResult {
		t.Helper()
		got := runCommand(t.Context(), "", vars, args...)
		if got.exitCode != 0 || !strings.Contains(collapseSpaces(got.stdout+got.stderr), wantText) {
			t.Fatalf("%v: %+v, want %q", args, got, wantText)
		}
		return got
	}
	list := do("", "member", "list", "-o", "json")
	first, third := memberAddr(t, list, 0), memberAddr(t, list, 2)
	do("n1 is at", "member", "update", "1", "--addr", servertest.FreeAddr(t), "--endpoint", third)
	do("n2 is at", "member", "update", "2", "--addr", servertest.FreeAddr(t), "--endpoint", third)
	do("n1 is at "+first, "member", "update", "1", "--addr", first, "--endpoint", third)
}

func memberAddr(t *testing.T, got commandResult, i int) string {
	t.Helper()
	var list struct{ Members []struct{ Addr string } }
	require.NoError(t, json.Unmarshal([]byte(got.stdout), &list))
	return list.Members[i].Addr
}

// TestRestoreToOneReplica restores one directory of three, and adds replicas to it.
func TestRestoreToOneReplica(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	c := newClusterWithoutAnchor(t, 3)
	c.StartAll()
	vars := map[string]string{cli.ProfileEnv: c.Profile}
	do := func(code int, wantText string, args ...string) {
		t.Helper()
		got := runCommand(ctx, "", vars, args...)
		if got.exitCode != code || !strings.Contains(collapseSpaces(got.stdout+got.stderr), wantText) {
			t.Fatalf("%v: %+v, want code %d and %q", args, got, code, wantText)
		}
	}
	do(0, "ok", "put", "colour", "blue")
	for _, r := range c.Servers {
		poll.Until(t, "the execution of the put", func() (any, bool) {
			s := r.StatusNow()
			return s, s.Pending == 0 && s.Behind() == 0 && slices.Max(s.Executed) > 0
		})
	}
	c.Stop(1)
	c.Crash(0)
	c.Crash(2)
	file := filepath.Join(t.TempDir(), "last.snapshot")
	do(0, "is sound", "snapshot", "save", file, "--dir", c.Config(1).Dir)
	own, configure := c.Config(1).Listen, c.Configure
	c.Wipe(1)
	c.Configure = func(config *server.Config) { config.Join = []string{own} }
	empty := c.StartEmpty(1)
	c.Configure = configure
	do(0, "restored", "form", "--restore", file, "--endpoint", own)

	alone := empty.Await()
	do(0, "blue", "get", "colour", "-o", "raw")
	if s := alone.StatusNow(); len(s.Members.Voters) != 1 || s.SlowQuorum != 1 {
		t.Errorf("alone: %+v", s)
	}
	addReplica(ctx, t, c, "of 2 voters", "add", "n4")
	do(0, "ok", "put", "colour", "red")
	// Old replicas go on until they reach n2. They do not know n4.
	c.Stop(1)
	lost := c.Start(0)
	c.Start(2)
	do(1, "If n1 is left over", "check", "--endpoint", c.Config(0).Listen+","+c.Config(3).Listen)
	c.Crash(2)
	c.Start(1)
	select {
	case <-lost.Done():
	case <-ctx.Done():
		t.Fatal("a member of the old cluster goes on")
	}

	// n2 moves to another address.
	moved := servertest.FreeAddr(t)
	do(0, "n2 is at "+moved, "member", "update", "n2", "--addr", moved)
	c.Stop(1)
	c.Configure = func(config *server.Config) { config.Listen = moved }
	c.Start(1)
	do(0, "ok", "put", "colour", "green")
}

// TestCommandsWhileEpochsAreRenewed runs commands while a voter is absent, and epochs begin with the same members.
func TestCommandsWhileEpochsAreRenewed(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	c := servertest.NewCluster(t, 3)
	c.StartAll()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	var renewer sync.WaitGroup
	defer renewer.Wait()
	defer cancel()
	admin := c.Dial(ctx).Admin()
	c.Crash(2)
	renewer.Go(func() {
		for period := time.Tick(cli.StatusTimeout / 3); ctx.Err() == nil; <-period {
			if members, err := admin.Members(ctx); err == nil {
				_, _ = admin.ChangeMembers(ctx, members, members) // a command may come first
			}
		}
	})
	do := func(code int, wantText string, args ...string) {
		t.Helper()
		got := runCommand(ctx, "", map[string]string{cli.ProfileEnv: c.Profile}, args...)
		if got.exitCode != code || !strings.Contains(collapseSpaces(got.stdout), wantText) || ctx.Err() != nil {
			t.Fatalf("%v: %+v, want code %d and %q", args, got, code, wantText)
		}
	}
	do(0, "2 of 3 replicas respond", "status")
	do(0, "", "snapshot", "save", filepath.Join(t.TempDir(), "backup"))
	addReplica(ctx, t, c, "becomes a voter", "add", "n4")
	do(0, "removed n3", "member", "remove", "n3")
}

// TestMemberAddSurvivesACrash crashes the only replica that the command was told of.
func TestMemberAddSurvivesACrash(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	c := servertest.NewCluster(t, 3)
	c.StartAll()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	done := make(chan commandResult, 1)
	args := []string{"member", "add", "n4", "--endpoint", c.Config(0).Listen}
	fourth := c.NewReplica("n4")
	go func() { done <- runCommand(ctx, "", map[string]string{cli.ProfileEnv: c.Profile}, args...) }()
	c.StartEmpty(fourth).Await()
	c.Crash(0)
	if got := <-done; got.exitCode != cli.ExitOK || !strings.Contains(got.stdout, "n4 becomes a voter") {
		t.Fatalf("%+v", got)
	}
}

// The test of a restore has the certificates of the real cluster, and is reached with --endpoint.
func TestProfileIsOnlyRewrittenForItsOwnCluster(t *testing.T) {
	t.Parallel()
	c := servertest.NewCluster(t, 1)
	c.StartAll()
	do := func(args ...string) {
		t.Helper()
		got := runCommand(t.Context(), "", map[string]string{cli.ProfileEnv: c.Profile}, args...)
		require.Zero(t, got.exitCode, "%v: %+v", args, got)
	}
	backup := filepath.Join(t.TempDir(), "backup")
	do("snapshot", "save", backup)
	before, err := os.ReadFile(c.Profile)
	require.NoError(t, err)

	spare := c.NewReplica("spare")
	addr := c.Config(spare).Listen
	c.Configure = func(config *server.Config) { config.Join = []string{addr} }
	empty := c.StartEmpty(spare)
	do("form", "--restore", backup, "--endpoint", addr)
	empty.Await()
	do("member", "raise-format", "--endpoint", addr)
	after, err := os.ReadFile(c.Profile)
	require.NoError(t, err)
	require.Equal(t, string(before), string(after))
}
