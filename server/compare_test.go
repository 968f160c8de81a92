package server_test

import (
	"errors"
	"testing"
	"time"

	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/server"
)

// noopMachine is a state machine that applies nothing.
type noopMachine struct{ kv.Machine }

func (noopMachine) Apply(execution.View, []byte) ([]byte, error) { return nil, nil }

func TestDivergedReplicaRetires(t *testing.T) {
	ctx := testContext(t)
	c := startCluster(t, 3)
	c.tune = func(config *server.Config) { config.ComparePeriod = 500 * time.Millisecond }
	c.start(0)
	c.start(1)
	defer c.servers[0].Abort()
	defer c.servers[1].Abort()
	if _, err := c.dial(ctx).Put(ctx, "key", []byte("value")); err != nil {
		t.Fatal(err)
	}
	config, err := server.Load(c.layout.Configs[2])
	if err != nil {
		t.Fatal(err)
	}
	c.tune(&config)
	config.Conn, c.conns[2] = c.conns[2], nil
	diverged, err := server.Open(config, noopMachine{})
	if err != nil {
		t.Fatal(err)
	}
	select {
	case <-diverged.Done():
	case <-ctx.Done():
	}
	if err := diverged.Close(); !errors.Is(err, server.ErrDiverged) {
		t.Fatalf("it ended with %v", err)
	}
	if _, err := server.Open(config, kv.Machine{}); !errors.Is(err, server.ErrRetired) {
		t.Errorf("started again: %v", err)
	}
	for ; ctx.Err() == nil; time.Sleep(5 * time.Millisecond) {
		if r := c.servers[0].StatusNow().Comparison; r != nil && r.Majority {
			return
		}
	}
	t.Error("the others report no majority")
}
