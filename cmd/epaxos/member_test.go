package main

import (
	"context"
	"encoding/json"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/epaxos/epaxos/clients"
	clientprofile "github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/server"
)

// startLater waits for a configuration and then starts its replica, as an operator would do.
func startLater(t *testing.T, config string) (started <-chan *server.Server) {
	t.Helper()
	ends := make(chan *server.Server, 1)
	go func() {
		defer close(ends)
		for t.Context().Err() == nil {
			if _, err := os.Stat(config); err == nil {
				break
			}
			time.Sleep(5 * time.Millisecond)
		}
		c, err := server.Load(config)
		if err != nil {
			t.Error(err)
			return
		}
		replica, err := server.Open(c, kv.Machine{})
		if err != nil {
			t.Error(err)
			return
		}
		ends <- replica
	}()
	return ends
}

func freeAddr(t *testing.T) string {
	t.Helper()
	conn, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close() //nolint:errcheck // only used to find a free port
	return conn.LocalAddr().String()
}

// TestMemberCommands adds, promotes, replaces and removes replicas, using one command each.
func TestMemberCommands(t *testing.T) {
	profile := startReplicas(t, 3)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	vars := map[string]string{cli.ProfileEnv: profile}
	do := func(code int, wantText string, args ...string) commandResult {
		t.Helper()
		got := invoke(ctx, "", vars, args...)
		if got.code != code || !strings.Contains(collapseSpaces(got.out+got.err), wantText) {
			t.Fatalf("%v: %+v, want code %d and %q", args, got, code, wantText)
		}
		return got
	}
	add := func(dir string, args ...string) *server.Server {
		t.Helper()
		started := startLater(t, filepath.Join(filepath.Dir(profile), dir, "config.yaml"))
		do(0, dir+" it is there because of the profile "+profile, append([]string{"member"}, args...)...)
		replica := <-started
		if replica == nil {
			t.FailNow()
		}
		t.Cleanup(func() {
			if err := replica.Close(); err != nil && ctx.Err() == nil {
				t.Log(err) // the replica may have been removed
			}
		})
		return replica
	}
	do(0, "ok", "put", "colour", "blue")
	do(0, "epoch 1 of 3 voters, f=1, e=1; quorums: 2 slow, 2 fast; format level", "member", "list")
	fourth := add("n4", "add", "tokyo", "--addr", freeAddr(t))
	do(0, "4 tokyo", "member", "list")
	if s := fourth.StatusNow(); s.Role != clients.RoleVoter || s.Members.Epoch != 3 || s.Name != "tokyo" {
		t.Errorf("the fourth replica: %+v", s)
	}
	do(0, "blue", "get", "colour", "-o", "raw", "--endpoint", fourth.Status().Members.Voters[3].Addr)
	add("n5", "add", "--addr", freeAddr(t), "--learner")
	do(0, "5 - 127.0.0.1", "member", "list")
	do(0, "replica 5 becomes a voter in epoch 5", "member", "promote", "5")
	do(0, "epoch 5 of 5 voters, f=2, e=2", "member", "list")
	do(0, "f=1, e=1 from epoch 6 on", "member", "set", "--f", "1")
	do(1, "need n >=", "member", "set", "--f", "3")
	do(0, "f=2, e=2", "member", "set", "--f", "2")

	// A replica runs until its replacement has caught up, and then exits.
	add("n6", "replace", "4", "--addr", freeAddr(t))
	select {
	case <-fourth.Done():
	case <-ctx.Done():
		t.Fatal("the replica that was replaced goes on")
	}
	do(0, "removed replica 5 in epoch", "member", "remove", "5")
	do(1, "is not a member", "member", "remove", "5")
	do(2, "is not the ID of a replica", "member", "remove", "zero")
	do(1, "run this where you ran \"epaxos init\"", "member", "add", "--addr", freeAddr(t), "--cluster-dir", t.TempDir())
	do(1, "have the same address", "member", "add", "--addr", memberAddr(t, do(0, "", "member", "list", "-o", "json"), 0), "--no-wait")
	do(0, "blue", "get", "colour", "-o", "raw")

	// A replica that gets another name keeps its address.
	do(0, "3 lima 127.0.0.1", "member", "update", "3", "--name", "lima")
	if m := fourth.Status().Members; len(m.Voters) == 0 {
		t.Error("the status of a replica that has ended is gone")
	}

	// The new members must be in the profile, so that clients don't need the original replicas to find them.
	for _, id := range []string{"1", "2"} {
		do(0, "updated the addresses in", "member", "remove", id, "--force")
	}
	do(0, "of 2 voters, f=0", "member", "list")
	do(1, "replica 3 would be the only voter", "member", "remove", "6")
}

// TestUnreachableAddress gives the only replica an address that does not respond. The profile must stay usable.
func TestUnreachableAddress(t *testing.T) {
	profile := startReplicas(t, 1)
	vars := map[string]string{cli.ProfileEnv: profile}
	do := func(code int, wantText string, args ...string) commandResult {
		t.Helper()
		got := invoke(t.Context(), "", vars, args...)
		if got.code != code || !strings.Contains(collapseSpaces(got.out+got.err), wantText) {
			t.Fatalf("%v: %+v, want code %d and %q", args, got, code, wantText)
		}
		return got
	}
	here, nowhere := memberAddr(t, do(0, "", "member", "list", "-o", "json"), 0), freeAddr(t)
	do(0, "to undo this: epaxos member update 1 --addr "+here, "member", "update", "1", "--addr", nowhere)
	do(0, "ok", "put", "colour", "blue")
	do(0, "1 lima "+nowhere, "member", "update", "1", "--name", "lima")
	do(0, "ok", "put", "colour", "red")
	do(0, "updated the addresses", "member", "update", "1", "--addr", here)
	if access, err := clientprofile.Load(profile); err != nil || !slices.Equal(access.Endpoints, []string{here}) {
		t.Errorf("the profile contains %v, %v; want only %s", access.Endpoints, err, here)
	}
}

// TestAllAddressesChange checks that addresses can be corrected if most voters do not respond at the old ones.
func TestAllAddressesChange(t *testing.T) {
	vars := map[string]string{cli.ProfileEnv: startReplicas(t, 3)}
	do := func(wantText string, args ...string) commandResult {
		t.Helper()
		got := invoke(t.Context(), "", vars, args...)
		if got.code != 0 || !strings.Contains(collapseSpaces(got.out+got.err), wantText) {
			t.Fatalf("%v: %+v, want %q", args, got, wantText)
		}
		return got
	}
	list := do("", "member", "list", "-o", "json")
	first, third := memberAddr(t, list, 0), memberAddr(t, list, 2)
	do("replica 1 is at", "member", "update", "1", "--addr", freeAddr(t), "--endpoint", third)
	do("replica 2 is at", "member", "update", "2", "--addr", freeAddr(t), "--endpoint", third)
	do("replica 1 is at "+first, "member", "update", "1", "--addr", first, "--endpoint", third)
}

func memberAddr(t *testing.T, got commandResult, i int) string {
	t.Helper()
	var list struct{ Members []struct{ Addr string } }
	if err := json.Unmarshal([]byte(got.out), &list); err != nil {
		t.Fatal(err)
	}
	return list.Members[i].Addr
}

// replaceIn replaces a text in a file.
func replaceIn(t *testing.T, path, from, to string) {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(strings.Replace(string(content), from, to, 1)), 0o600); err != nil {
		t.Fatal(err)
	}
}

// TestForceNewCluster continues with one directory of three, and adds replicas to it.
func TestForceNewCluster(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	dir := filepath.Join(t.TempDir(), "cluster")
	configs, err := server.Init(dir, freeAddr(t), freeAddr(t), freeAddr(t))
	if err != nil {
		t.Fatal(err)
	}
	open := func(path string) *server.Server {
		t.Helper()
		config, err := server.Load(path)
		if err != nil {
			t.Fatal(err)
		}
		replica, err := server.Open(config, kv.Machine{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(replica.Abort)
		return replica
	}
	vars := map[string]string{cli.ProfileEnv: filepath.Join(dir, "client.yaml")}
	do := func(code int, wantText string, args ...string) {
		t.Helper()
		got := invoke(ctx, "", vars, args...)
		if got.code != code || !strings.Contains(collapseSpaces(got.out+got.err), wantText) {
			t.Fatalf("%v: %+v, want code %d and %q", args, got, code, wantText)
		}
	}
	var replicas []*server.Server
	for _, path := range configs {
		replicas = append(replicas, open(path))
	}
	do(0, "ok", "put", "colour", "blue")
	do(1, "stop it first", "member", "force-new-cluster", "--config", configs[1])
	for _, r := range replicas {
		for s := r.StatusNow(); s.Pending > 0 || s.Behind() > 0 || s.Executed[0]+s.Executed[1]+s.Executed[2] == 0; s = r.StatusNow() {
			time.Sleep(10 * time.Millisecond)
		}
	}
	if err := replicas[1].Close(); err != nil {
		t.Fatal(err)
	}
	replicas[0].Abort()
	replicas[2].Abort()
	do(1, "nothing was changed: use --yes", "member", "force-new-cluster", "--config", configs[1])
	do(0, "replica 2 is the only member of cluster", "member", "force-new-cluster", "--config", configs[1], "--yes")

	alone := open(configs[1])
	do(0, "blue", "get", "colour", "-o", "raw")
	if s := alone.StatusNow(); s.Members.Epoch != 2 || len(s.Members.Voters) != 1 || s.SlowQuorum != 1 {
		t.Errorf("alone: %+v", s)
	}
	started := startLater(t, filepath.Join(dir, "n4", "config.yaml"))
	do(0, "epoch 4 of 2 voters", "member", "add", "--addr", freeAddr(t))
	t.Cleanup((<-started).Abort)
	do(0, "ok", "put", "colour", "red")
	// One of the other replicas must learn that it is no longer a member.
	lost := open(configs[0])
	select {
	case <-lost.Done():
	case <-ctx.Done():
		t.Fatal("a member of the old cluster goes on")
	}

	// It moves to another address.
	moved := freeAddr(t)
	do(0, "replica 2 is at "+moved, "member", "update", "2", "--addr", moved)
	if err := alone.Close(); err != nil {
		t.Fatal(err)
	}
	replaceIn(t, configs[1], "listen: ", "listen: \""+moved+"\" # ")
	open(configs[1])
	do(0, "ok", "put", "colour", "green")
}
