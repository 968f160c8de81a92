package main

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/server"
)

// TestLeaseCommand checks that only the keys of a lease are deleted when it ends.
func TestLeaseCommand(t *testing.T) {
	vars := map[string]string{profileEnv: startReplicas(t, 3)}
	epaxos := func(code int, wantText, in string, args ...string) string {
		t.Helper()
		e := invoke(t.Context(), in, vars, args...)
		if e.code != code || !strings.Contains(collapseSpaces(e.out+e.err), wantText) {
			t.Fatalf("epaxos %v: %+v, want code %d and %q", args, e, code, wantText)
		}
		return e.out
	}
	grant := func() string { return strings.TrimSpace(epaxos(exitOK, "", "", "lease", "grant", "-o", "raw")) }
	lease, other := grant(), grant()
	epaxos(exitOK, "a ok", "", "put", "a", "1", "--lease", lease)
	epaxos(exitOK, "b ok", "", "put", "b", "1", "--if-absent", "--lease", lease)
	epaxos(exitOK, "b ok", "", "cas", "b", "2", "--version", "1", "--lease", lease)
	epaxos(exitOK, "c ok", "", "put", "c", "1", "--lease", lease)
	epaxos(exitOK, "c ok", "", "put", "c", "2")
	epaxos(exitOK, "put d ok", "if-lease a = "+lease+"\nif-lease c = -\nthen put d 1 under "+lease, "txn")
	epaxos(exitOK, `"lease": "`+lease+`"`, "", "get", "a", "-o", "json")
	epaxos(exitOK, lease+" alive 1m0s 3 keys a b d", "", "lease", "show", lease)
	epaxos(exitOK, `"keys": [ "a", "b", "d" ]`, "", "lease", "show", lease, "-o", "json")
	epaxos(exitOK, lease+" alive 1m0s", "", "lease", "keep", lease)
	epaxos(exitOK, lease+" 60s ", "", "lease", "list")
	epaxos(exitOK, `"keys": 3`, "", "lease", "list", "-o", "json")
	leaked := grant()
	epaxos(exitOK, other+" revoked - "+leaked+" revoked -", "", "lease", "revoke", other, leaked)
	another := grant()
	epaxos(exitFailed, another+" revoked - epaxos: there is no lease "+other, "", "lease", "revoke", other, another)
	epaxos(exitFailed, "there is no lease "+other, "", "lease", "revoke", other)
	epaxos(exitFailed, "the lease is gone", "", "put", "a", "2", "--lease", other)
	epaxos(exitOK, "put a lease ended", "then put a 2 under "+other, "txn")
	epaxos(exitUsage, "--lease", "", "put", "a", "2", "--lease", "x")
	epaxos(exitUsage, "--ttl", "", "lease", "grant", "--ttl", "1ms")
	epaxos(exitUsage, "--ttl", "", "lease", "grant", "--ttl", "48h")
	epaxos(exitUsage, "", "", "lease", "keep", "x")

	file := filepath.Join(t.TempDir(), "a.snapshot")
	epaxos(exitOK, "is sound", "", "snapshot", "save", file)

	kept := strings.TrimSpace(epaxos(exitOK, "", "", "lease", "grant", "--ttl", "4s", "-o", "raw"))
	epaxos(exitOK, "k ok", "", "put", "k", "1", "--lease", kept)
	ctx, interrupt := context.WithCancel(t.Context())
	done := make(chan commandResult, 1)
	go func() { done <- invoke(ctx, "", vars, "lease", "keep", kept, "--loop") }()
	select {
	case e := <-done:
		t.Errorf("keep --loop ends by itself: %+v", e)
	case <-time.After(5 * time.Second): // longer than the time to live
	}
	epaxos(exitOK, "k ok", "", "get", "k")
	interrupt()
	if e := <-done; e.code != exitOK || !strings.Contains(e.out, kept) {
		t.Errorf("interrupted, keep --loop ends with %+v", e)
	}
	go func() { done <- invoke(t.Context(), "", vars, "lease", "keep", kept, "--loop") }()
	epaxos(exitOK, "revoked", "", "lease", "revoke", kept)
	if e := <-done; e.code != exitFailed || !strings.Contains(e.err, "the lease is gone") {
		t.Errorf("of a lease that was revoked, keep --loop says %+v", e)
	}

	epaxos(exitOK, "revoked", "", "lease", "revoke", lease)
	epaxos(exitFailed, "a not found", "", "get", "a")
	epaxos(exitFailed, "d not found", "", "get", "d")
	epaxos(exitOK, "c ok 2", "", "get", "c")
	epaxos(exitFailed, "the lease is gone", "", "lease", "show", lease)
	checkRestoreEndsLeases(t, file, vars)
}

// checkRestoreEndsLeases checks that leases and their keys end soon after a restore, and that versions continue.
func checkRestoreEndsLeases(t *testing.T, file string, vars map[string]string) {
	dir := filepath.Join(t.TempDir(), "restored")
	if e := invoke(t.Context(), "", vars, "snapshot", "restore", file, "--out", dir, "--addr", freeAddr(t)); e.code != exitOK {
		t.Fatalf("%+v", e)
	}
	config, err := server.Load(filepath.Join(dir, "n1", "config.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	replica, err := server.Open(config, kv.Machine{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := replica.Close(); err != nil && !errors.Is(err, server.ErrRemoved) {
			t.Error(err)
		}
	})
	vars = map[string]string{profileEnv: filepath.Join(dir, "client.yaml")}
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		if e := invoke(t.Context(), "", vars, "get", "b"); e.code != exitOK { // it is deleted soon after the start
			break
		}
	}
	for _, c := range []struct {
		says string
		code int
		args []string
	}{
		{"b not found", exitFailed, []string{"get", "b"}},
		{"c ok 2 1000000000002", exitOK, []string{"get", "c"}},
		{"b ok - 1000000000004", exitOK, []string{"put", "b", "3"}}, // put, set, end of the lease, put
	} {
		if e := invoke(t.Context(), "", vars, c.args...); e.code != c.code || !strings.Contains(collapseSpaces(e.out), c.says) {
			t.Errorf("restored, %v: %+v, want %q", c.args, e, c.says)
		}
	}
}

// TestParseLease parses lease IDs.
func TestParseLease(t *testing.T) {
	for text, want := range map[string]clients.LeaseID{"-": {}, strings.Repeat("0a", 16): {10, 10, 10, 10, 10, 10, 10, 10, 10, 10, 10, 10, 10, 10, 10, 10}} {
		if got, err := parseLease(text); err != nil || got != want {
			t.Errorf("%q is lease %v, %v", text, got, err)
		}
	}
	if _, err := parseLease("none"); !errors.Is(err, errInvalidLease) {
		t.Errorf("no lease: %v", err)
	}
}
