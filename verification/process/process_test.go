package process

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/verification/process/cluster"
)

// startCluster runs a cluster without network emulation until the end of the test.
func startCluster(tb testing.TB, replicas int, flags ...string) *cluster.Cluster {
	tb.Helper()
	return startClusterWith(tb, cluster.Options{ReplicaCount: replicas, Flags: flags})
}

// startClusterWith runs a cluster until the end of the test. It sets Binary and Dir of the options.
func startClusterWith(tb testing.TB, o cluster.Options) *cluster.Cluster {
	tb.Helper()
	o.Binary, o.Dir = binary, tb.TempDir()
	ctx, cancel := context.WithTimeout(tb.Context(), scenarioTimeout)
	defer cancel()
	c, err := cluster.New(ctx, o)
	if errors.Is(err, cluster.ErrCannotMount) || errors.Is(err, wan.ErrNoNamespaces) {
		tb.Skip("SKIPPED, NOT PASSED: ", err)
	}
	require.NoError(tb, err)
	tb.Cleanup(func() {
		if err := c.Close(); err != nil {
			tb.Error(err)
		}
	})
	require.NoError(tb, c.Start(ctx))
	return c
}

// TestExitCodes runs commands while more and more replicas fail.
func TestExitCodes(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3)
	expect := func(code int, message string, args ...string) {
		t.Helper()
		got, err := c.Command(t.Context(), args...)
		if err != nil || got.ExitCode != code || !strings.Contains(got.Stdout+got.Stderr, message) {
			t.Errorf("%v: %+v, %v, want code %d and %q", args, got, err, code, message)
		}
	}
	kill := func(id epaxos.ReplicaID) {
		t.Helper()
		require.NoError(t, c.Replica(id).Kill())
	}
	expect(0, "ok", "put", "colour", "blue")
	expect(0, "blue", "get", "colour", "-o", "raw")
	expect(1, "not found", "get", "flavour")
	expect(1, "not as expected", "cas", "colour", "red", "--absent")
	expect(2, "unknown command", "paint", "colour")
	expect(1, "never overwritten", "init", "--dir", c.Dir())
	opened, err := c.Command(t.Context(), "session", "open", "-o", "raw")
	if err != nil || opened.Err() != nil {
		t.Fatal(err, opened.Err())
	}
	requestID := strings.TrimSpace(opened.Stdout) + "/1"
	kill(1)
	expect(0, "blue", "get", "colour", "--timeout", "20s")
	kill(2)
	// Without --request, the command must open a session first. If this fails, nothing has been changed.
	last := c.Replica(3).Addr
	expect(4, "not applied", "put", "colour", "red", "--timeout", "1s", "--endpoint", last)
	// The last replica has received this write, so it may still take effect when another replica returns.
	expect(3, "outcome unknown", "put", "colour", "red", "--timeout", "1s", "--endpoint", last, "--request", requestID)
	expect(4, "not applied", "get", "colour", "--timeout", "1s")
	for { // until the last replica suspects the others
		got, err := c.Command(t.Context(), "status", "--timeout", "1s")
		if err != nil || !strings.Contains(got.Stdout, "1 of 3 replicas respond") {
			t.Fatalf("%+v, %v", got, err)
		}
		if got.ExitCode == 4 && strings.Contains(got.Stdout, "no quorum") {
			break
		}
	}
	kill(3)
	expect(4, "no replica answered", "put", "colour", "red", "--timeout", "500ms")
	expect(4, "no replica answered", "status", "--timeout", "500ms")
}
