package server_test

import (
	"errors"
	"testing"
	"time"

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
	if _, err := c.Dial(ctx).Put(ctx, "key", []byte("value")); err != nil {
		t.Fatal(err)
	}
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
