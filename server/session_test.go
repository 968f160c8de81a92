package server_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

var durationFlag = flag.Duration("duration", longtest.Pick(time.Second, 4*time.Second),
	"length of TestIncrementsTakeEffectOnce")

// outcomeCounts counts the outcomes that the clients of a run have received.
type outcomeCounts struct{ acknowledged, applied, notApplied, unresolved atomic.Int64 }

func (c *outcomeCounts) String() string {
	return fmt.Sprintf("%d acknowledged, %d unknown and found applied, %d unknown and found not applied, %d not resolvable",
		c.acknowledged.Load(), c.applied.Load(), c.notApplied.Load(), c.unresolved.Load())
}

// increment adds 1 to a counter with a timeout. If the outcome is unknown, it is looked up.
func (c *outcomeCounts) increment(ctx context.Context, client *clients.Client, key string, timeout time.Duration) error {
	attemptCtx, cancel := context.WithTimeout(ctx, timeout)
	_, err := client.Increment(attemptCtx, key, 1)
	cancel()
	switch clients.OutcomeOf(err) {
	case clients.Applied:
		c.acknowledged.Add(1)
		return nil
	case clients.NotApplied:
		return nil
	default:
	}
	failed, is := errors.AsType[*clients.Error](err)
	if !is {
		return err
	}
	for {
		r, err := client.Outcome(ctx, failed.Request)
		switch {
		case errors.Is(err, clients.ErrSessionExpired), errors.Is(err, clients.ErrOutcomeForgotten):
			c.unresolved.Add(1)
			return nil
		case ctx.Err() != nil:
			return err
		case err != nil:
		case r.Outcome == clients.Applied:
			c.applied.Add(1)
			return nil
		default:
			c.notApplied.Add(1)
			return nil
		}
	}
}

// TestIncrementsTakeEffectOnce increments counters while replicas crash and are restarted. At the end, each counter
// must equal the number of increments that were acknowledged or turned out to be applied. The flag -duration sets the
// length.
func TestIncrementsTakeEffectOnce(t *testing.T) {
	t.Parallel()
	length := *durationFlag
	ctx, cancel := context.WithTimeout(t.Context(), length+2*time.Minute)
	defer cancel()
	c := startCluster(t, 3)
	var outcomes outcomeCounts
	var wg sync.WaitGroup
	loadCtx, stop := context.WithTimeout(ctx, length)
	defer stop()
	for i := range 4 {
		client := c.Dial(ctx, clients.WithPolicy(clients.Policy{StallAfter: 300 * time.Millisecond}))
		for j := range longtest.Pick(2, 8) {
			random := rand.New(rand.NewPCG(*seedFlag+1, uint64(8*i+j)))
			wg.Go(func() {
				for loadCtx.Err() == nil {
					key := fmt.Sprintf("n%d", random.IntN(5))
					timeout := time.Duration(20+random.IntN(600)) * time.Millisecond
					if err := outcomes.increment(ctx, client, key, timeout); err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
	}
	random := rand.New(rand.NewPCG(*seedFlag, 7))
	for kills := 0; loadCtx.Err() == nil; kills++ {
		victim := random.IntN(3)
		c.Crash(victim)
		sleep(loadCtx, time.Duration(100+random.IntN(500))*time.Millisecond)
		c.Start(victim)
		sleep(loadCtx, time.Second)
	}
	wg.Wait()
	client := c.Dial(ctx)
	sum := int64(0)
	for i := range 5 {
		r, err := client.Get(ctx, fmt.Sprintf("n%d", i))
		require.NoError(t, err)
		if n, err := r.Int(); err == nil {
			sum += n
		}
	}
	if want := outcomes.acknowledged.Load() + outcomes.applied.Load(); sum != want || outcomes.unresolved.Load() > 0 {
		t.Errorf("violation of once: the counters are %d, want %d", sum, want)
	}
	c.awaitConvergence()
	t.Logf("counters %d: %v", sum, &outcomes)
}

func sleep(ctx context.Context, pause time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(pause):
	}
}

// TestConsistencyLevels checks that each consistency level returns what it promises after a write at another replica.
func TestConsistencyLevels(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, 3)
	writer, reader := c.Dial(ctx), c.Dial(ctx)
	for i := range longtest.Pick(6, 20) {
		value := fmt.Sprint(i)
		_, err := writer.Put(ctx, "k", []byte(value))
		require.NoError(t, err)
		replica := epaxos.ReplicaID(1 + i%3)
		for _, option := range []clients.ReadOption{clients.Linearizable, writer.ReadToken(), clients.SessionConsistent} {
			r, err := reader.Get(ctx, "k", option, clients.AtReplica(replica))
			if err != nil || string(r.Value) != value || r.Replica != replica {
				t.Fatalf("violation of linearizability: read %d with %v: %q, %v, want %q", i, option, r.Value, err, value)
			}
		}
	}
	poll.Until(t, "a stale read with an age", func() (clients.Result, bool) {
		r, err := reader.Get(ctx, "k", clients.Stale)
		if err != nil || !r.Found {
			t.Fatalf("stale: %+v, %v", r, err)
		}
		return r, r.Age >= 0
	})
	page, err := reader.Range(ctx, clients.Prefix("k"), clients.SessionConsistent)
	if err != nil || page.Count != 1 {
		t.Errorf("range of a session: %+v, %v", page, err)
	}
	if _, err := reader.Get(ctx, "k", clients.Consistency(77)); !errors.Is(err, clients.ErrInvalid) {
		t.Errorf("consistency 77: %v", err)
	}
}

// TestAgeOfStaleReads checks that the age of a stale read covers every write that is not included in it.
func TestAgeOfStaleReads(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, 3)
	writer, reader := c.Dial(ctx), c.Dial(ctx)
	written := make([]time.Time, longtest.Pick(40, 150)) // when the write of version i+1 was acknowledged
	var last atomic.Int64
	done := make(chan error, 1)
	go func() {
		for i := range written {
			if _, err := writer.Put(ctx, "k", nil); err != nil {
				done <- err
				return
			}
			written[i] = time.Now()
			last.Store(int64(i) + 1)
		}
		done <- nil
	}()
	known := 0
	for i := 0; last.Load() < int64(len(written)); i++ {
		answered, asked := last.Load(), time.Now()
		r, err := reader.Get(ctx, "k", clients.Stale, clients.AtReplica(epaxos.ReplicaID(1+i%3)))
		require.NoError(t, err)
		if r.Age < 0 || answered == 0 || r.Version >= uint64(answered) {
			continue
		}
		known++
		// The age must be at least the time since the first missing write was acknowledged.
		if missed := asked.Sub(written[r.Version]); r.Age < missed {
			t.Errorf("violation of visibility: a read of age %v lacks a write that was acknowledged %v before it", r.Age, missed)
		}
	}
	require.NoError(t, <-done)
	t.Logf("%d stale reads lacked a write", known)
}
