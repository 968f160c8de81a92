package server_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/verification/poll"
)

// failingMachine is a state machine that rejects some requests and fails when executing others.
type failingMachine struct{}

func (failingMachine) Footprint(payload []byte) (epaxos.Footprint, error) {
	if string(payload) == "reject" {
		return nil, errors.New("no such account")
	}
	return epaxos.Footprint{{Mode: epaxos.Write, Key: "k"}}, nil
}

func (failingMachine) Apply(execution.View, []byte) ([]byte, error) {
	return nil, errors.New("no money")
}

// TestErrorsOfAStateMachine checks that clients receive the reason for which a request was rejected. If the state
// machine fails, the replica must stop with this error, and must not start again.
func TestErrorsOfAStateMachine(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := newCluster(t, 1)
	c.Machine = failingMachine{}
	const rejected = "epaxos: invalid request (not applied) at replica 1: no such account"
	const failed = "apply request 1 of 1: the state machine returned an error: no money"

	replica := c.Start(0)
	client := c.Dial(ctx)
	if _, err := client.Raw().Do(ctx, []byte("reject")); err == nil || err.Error() != rejected {
		t.Errorf("rejected: %v", err)
	}
	if _, err := client.Raw().Query(ctx, []byte("write")); err == nil || !strings.HasSuffix(err.Error(), "use Do instead of Query") {
		t.Errorf("write sent as a read: %v", err)
	}
	_, err := replica.Execute(ctx, []byte("fail"))
	if !errors.Is(err, server.ErrStopped) || !strings.HasSuffix(err.Error(), failed) || strings.Contains(err.Error(), "\n") {
		t.Errorf("failed: %v", err)
	}
	<-replica.Done()
	if err := c.TryStart(0); err == nil || !strings.HasSuffix(err.Error(), failed) {
		t.Errorf("after a restart: %v", err)
	}
}

// slowMachine takes a long time for each request, which has the load of a whole window.
type slowMachine struct{ executed chan time.Time }

const slowMachineTime = 150 * time.Millisecond

func (slowMachine) Footprint([]byte) (epaxos.Footprint, error) {
	return epaxos.Footprint{{Mode: epaxos.Write, Key: "k"}}, nil
}

func (m slowMachine) Apply(execution.View, []byte) ([]byte, error) {
	time.Sleep(slowMachineTime)
	m.executed <- time.Now()
	return nil, nil
}

// The turn that answers a command must count for its window (rule U8). A slow machine can only lengthen the gap.
func TestWindowPausesAfterASlowExecution(t *testing.T) {
	t.Parallel()
	ctx, c, machine := testContext(t), newCluster(t, 1), slowMachine{make(chan time.Time, 2)}
	c.Machine = machine
	c.Start(0)
	client := c.Dial(ctx)
	for range 2 {
		must(client.Raw().Do(ctx, make([]byte, 1<<20)))(t)
	}
	first, second := <-machine.executed, <-machine.executed
	if gap := second.Sub(first); gap < 3*slowMachineTime {
		t.Errorf("the second command ended %v after the first, so there was no pause", gap)
	}
}

// dialGreedy adds two restricted users, and returns a client of the first.
func (c *cluster) dialGreedy(ctx context.Context) *clients.Client {
	file, _, err := bootstrap.NewUser(c.Dir, "greedy")
	require.NoError(c.tb, err)
	for _, name := range []string{"greedy", "modest"} {
		require.NoError(c.tb, c.Dial(ctx).Admin().SetUser(ctx, clients.User{Name: name, Write: []string{""}}))
	}
	return must(profile.Dial(ctx, file))(c.tb)
}

// backlogMachine has commands that take more than a turn, and that cannot share an instance.
type backlogMachine struct{}

func (backlogMachine) Footprint([]byte) (epaxos.Footprint, error) {
	return epaxos.Footprint{{Mode: epaxos.Write, Key: "a"}, {Mode: epaxos.Write, Key: "b"}}, nil
}

func (backlogMachine) Apply(execution.View, []byte) ([]byte, error) {
	time.Sleep(20 * time.Millisecond)
	return nil, nil
}

func TestThrottleLearnsOfADelayedUser(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), newCluster(t, 1)
	c.Machine = backlogMachine{}
	s, greedy := c.Start(0), c.dialGreedy(ctx)
	defer greedy.Close()
	for !slices.Contains(s.DelayedUsers(), "greedy") {
		require.NoError(t, ctx.Err())
		for range 4 {
			go func() { _, _ = greedy.Raw().Do(ctx, []byte("slow")) }() // Close may end it
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func TestBacklogDuringAShortageOfMemorySlowsDownItsUser(t *testing.T) {
	t.Parallel()
	const limit = 256 << 20
	c := newCluster(t, 1)
	c.Machine, c.Configure = backlogMachine{}, func(config *server.Config) {
		config.MemoryBytes, config.LiveHeapBytes = limit, func() int64 { return limit }
	}
	ctx, cancel := context.WithCancel(testContext(t))
	s, greedy := c.Start(0), c.dialGreedy(ctx)
	defer greedy.Close()
	var writers sync.WaitGroup
	defer writers.Wait()
	defer cancel()
	for range 48 {
		writers.Go(func() {
			for ctx.Err() == nil {
				_, _ = greedy.Raw().Do(ctx, []byte("slow")) // only the load matters
			}
		})
	}
	poll.Until(t, "the user to be named", func() ([]string, bool) {
		users := s.HeaviestUsers()
		return users, slices.Contains(users, "greedy")
	})
}

// Rule U14, from the execution of a command to the metric. The requests are too small for the windows to matter.
func TestUserOfSlowCommandsIsThrottled(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), newCluster(t, 1)
	c.Machine = slowMachine{make(chan time.Time, 100)}
	s, greedy := c.Start(0), c.dialGreedy(ctx)
	defer greedy.Close()
	for s.ThrottleCount() == 0 {
		must(greedy.Raw().Do(ctx, []byte("slow")))(t)
	}
	must(greedy.Raw().Do(ctx, []byte("after the pause")))(t)
}

// After a crash, the survivor must execute the commands whose writes were not saved.
func TestCrashedReplicaCanSurvive(t *testing.T) {
	t.Parallel()
	ctx, c := testContext(t), startCluster(t, 1)
	must(c.Servers[0].Execute(ctx, wire.AppendOp(nil, &wire.Op{Kind: wire.OpPut, Key: []byte("k")})))(t)
	c.Crash(0)
	survivor := must(server.OpenSurvivor(c.Config(0), kv.Machine{}))(t)
	defer survivor.Close()
	require.Zero(t, survivor.Losses[0].Missing)
}
