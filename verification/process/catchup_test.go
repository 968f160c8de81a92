package process

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/process/cluster"
)

// writers puts 64-byte values on many keys as fast as possible, using two replicas.
type writers struct {
	putCount atomic.Int64
	stop     context.CancelFunc
	running  sync.WaitGroup
}

func startWriters(ctx context.Context, t *testing.T, client *clients.Client, load int) *writers {
	w := &writers{}
	ctx, w.stop = context.WithCancel(ctx)
	for i := range load {
		w.running.Go(func() {
			value := make([]byte, 64)
			for ctx.Err() == nil {
				put := wire.Op{Kind: wire.OpPut, Key: fmt.Appendf(nil, "k%07d", rand.IntN(100_000)), Value: value}
				request := clients.Request{Payload: wire.AppendOp(nil, &put), Replica: epaxos.ReplicaID(i%2 + 1)}
				if _, err := client.Raw().Start(context.WithoutCancel(ctx), request).Wait(); err != nil {
					t.Error(err)
					return
				}
				w.putCount.Add(1)
			}
		})
	}
	return w
}

// awaitPuts waits for n more puts and returns the rate per second.
func (w *writers) awaitPuts(ctx context.Context, n int64) (perSecond float64) {
	began, before := time.Now(), w.putCount.Load()
	for w.putCount.Load()-before < n && cluster.Sleep(ctx) {
	}
	return float64(w.putCount.Load()-before) / time.Since(began).Seconds()
}

// TestCatchUp lets a replica miss many commands and restarts it under load. It reports how long it takes to catch up,
// and how this affects the other replicas.
func TestCatchUp(t *testing.T) {
	commands := int64(10_000)
	if *opsPerStepFlag > 0 {
		commands = 1_000_000
	} else {
		longtest.Only(t, "writes 20,000 times")
	}
	ctx, cancel := context.WithTimeout(t.Context(), scenarioTimeout+30*time.Minute)
	defer cancel()
	c := startCluster(t, 3)
	client, err := c.Dial(ctx, 1)
	require.NoError(t, err)
	defer client.Close()
	w := startWriters(ctx, t, client, 256)
	w.awaitPuts(ctx, commands/10)
	healthy := w.awaitPuts(ctx, commands/10)
	require.NoError(t, c.Replica(3).Kill())
	w.awaitPuts(ctx, commands/10) // until the killed replica is suspected
	began := w.putCount.Load()
	absent := w.awaitPuts(ctx, commands)
	behindBy := w.putCount.Load() - began

	back, before := time.Now(), w.putCount.Load()
	require.NoError(t, c.Replica(3).Start(ctx))
	for {
		all, err := c.Status(ctx)
		require.NoError(t, err)
		if caughtUp(all) {
			break
		}
		if !cluster.Sleep(ctx) {
			t.Fatalf("violation of progress: the replica does not catch up: %+v", all)
		}
	}
	took := time.Since(back)
	during := float64(w.putCount.Load()-before) / took.Seconds()
	after := w.awaitPuts(ctx, commands/10)
	w.stop()
	w.running.Wait()
	t.Logf("%d commands behind, and %d more in the meantime: caught up in %.1fs; puts per second: %.0f with all, %.0f without "+
		"it, %.0f while it caught up, %.0f after", behindBy, w.putCount.Load()-before, took.Seconds(), healthy, absent, during,
		after)
	if _, err := c.AwaitConvergence(ctx); err != nil {
		t.Error(err)
	}
}

// caughtUp reports whether the third replica is at most 1000 instances behind in each column.
func caughtUp(all []cluster.ReplicaStatus) bool {
	if len(all) != 3 || !all[2].Reachable || !all[2].Status.Admitted {
		return false
	}
	for column, top := range all[0].Status.Executed {
		if all[2].Status.Executed[column]+1000 < top {
			return false
		}
	}
	return true
}
