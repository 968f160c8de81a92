package server_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/verification/poll"
)

// noopMachine is a state machine that applies nothing.
type noopMachine struct{ kv.Machine }

func (noopMachine) Apply(execution.View, []byte) ([]byte, error) { return nil, nil }

func TestDivergedReplicaRetires(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := newCluster(t, 3)
	c.Configure = func(config *server.Config) { config.ComparePeriod = 500 * time.Millisecond }
	c.Start(0)
	c.Start(1)
	_, err := c.Dial(ctx).Put(ctx, "key", []byte("value"))
	require.NoError(t, err)
	c.Machine = noopMachine{}
	diverged := c.Start(2)
	select {
	case <-diverged.Done():
	case <-ctx.Done():
	}
	if err := diverged.Close(); !errors.Is(err, server.ErrDiverged) {
		t.Fatalf("it ended with %v", err)
	}
	c.Machine = kv.Machine{}
	if err := c.TryStart(2); !errors.Is(err, server.ErrRetired) {
		t.Errorf("started again: %v", err)
	}
	poll.Until(t, "the others to report a majority", func() (*clients.ComparisonStatus, bool) {
		r := c.Servers[0].StatusNow().Comparison
		return r, r != nil && r.Majority
	})
}

// TestScrubFindsDamage checks that the scrub stops a replica if its data is damaged, and that the directory can no
// longer be used.
func TestScrubFindsDamage(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := newCluster(t, 1)
	c.Configure = func(config *server.Config) { config.ScrubPeriod = time.Millisecond }
	c.StartAll()
	s := c.Servers[0]
	poll.Until(t, "the first scrub", func() (any, bool) {
		status := s.StatusNow()
		return status, status.Scrubs > 0
	})
	path := filepath.Join(c.Config(0).Dir, "identity")
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	content[len(content)/2] ^= 1
	require.NoError(t, os.WriteFile(path, content, 0o600))
	select {
	case <-s.Done():
	case <-ctx.Done():
		t.Fatal("the damage was not detected")
	}
	if err := s.Err(); !errors.Is(err, server.ErrDamaged) {
		t.Errorf("it ended with %v", err)
	}
	content[len(content)/2] ^= 1
	require.NoError(t, os.WriteFile(path, content, 0o600))
	if err := c.TryStart(0); !errors.Is(err, server.ErrRetired) {
		t.Errorf("started again: %v", err)
	}
}
