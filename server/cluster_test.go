package server_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

// cluster adds the checks of this package to a servertest.Cluster.
type cluster struct {
	*servertest.Cluster
	tb testing.TB
}

func newCluster(tb testing.TB, replicas int) *cluster {
	tb.Helper()
	return &cluster{servertest.NewCluster(tb, replicas), tb}
}

func startCluster(tb testing.TB, replicas int) *cluster {
	tb.Helper()
	c := newCluster(tb, replicas)
	c.StartAll()
	return c
}

// awaitConvergence waits until all replicas have executed the same commands, and compares their states.
func (c *cluster) awaitConvergence() {
	c.tb.Helper()
	digests := poll.Until(c.tb, "the replicas to converge", func() ([]server.Digest, bool) {
		digests, converged := make([]server.Digest, len(c.Servers)), true
		for i, s := range c.Servers {
			digests[i] = must(s.Digest())(c.tb)
			converged = converged && digests[i].Idle && slices.Equal(digests[i].Executed, digests[0].Executed)
		}
		return digests, converged
	})
	for i := range digests {
		if digests[i].State != digests[0].State {
			c.tb.Fatalf("replica %d has another state than replica 1", i+1)
		}
	}
}

// testContext returns the context of a test, with a timeout.
func testContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// TestClusterSurvivesAbort checks that all acknowledged writes survive if a replica crashes and is restarted.
func TestClusterSurvivesAbort(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, 3)
	client := c.Dial(ctx)
	put := func(from, to int) {
		for i := from; i < to; i++ {
			if _, err := client.Put(ctx, fmt.Sprintf("k%d", i), fmt.Appendf(nil, "v%d", i)); err != nil {
				t.Fatalf("put %d: %v", i, err)
			}
		}
	}
	n := longtest.Pick(20, 100)
	put(0, n)
	c.Crash(2)
	put(n, 2*n)
	c.Start(2)
	put(2*n, 3*n)
	c.awaitConvergence()
	for i := range c.Servers {
		c.Crash(i)
	}
	for i := range c.Servers {
		c.Start(i)
	}
	for i := range 3 * n {
		r, err := client.Get(ctx, fmt.Sprintf("k%d", i))
		if err != nil || string(r.Value) != fmt.Sprintf("v%d", i) {
			t.Fatalf("get %d: %q, %v", i, r.Value, err)
		}
	}
	c.awaitConvergence()
}

// An address may have about 41 handshakes at a time with this memory.
func TestServedClientsDoNotCountAsHandshakes(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := newCluster(t, 1)
	c.Configure = func(config *server.Config) { config.MemoryBytes = 256 << 20 }
	c.StartAll()
	for range 60 {
		_, err := c.Dial(ctx).Get(ctx, "a")
		require.NoError(t, err)
	}
}

// TestEmbeddedExecute checks that a program can use its own replica without a client.
func TestEmbeddedExecute(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, 1)
	op := wire.Op{Kind: wire.OpIncrement, Key: []byte("n"), Delta: 41}
	reply, err := c.Servers[0].Execute(ctx, wire.AppendOp(nil, &op))
	require.NoError(t, err)
	result, err := wire.DecodeResult(reply.Result)
	if err != nil || string(result.Value) != "41" || reply.Outcome != server.Applied {
		t.Fatalf("result %+v, outcome %v, %v", result, reply.Outcome, err)
	}
	if _, err := c.Servers[0].Execute(ctx, []byte("garbage")); err == nil {
		t.Error("garbage was executed")
	}
}

// TestWipedDirectoryIsRefused checks that a replica cannot be started with an empty directory.
func TestWipedDirectoryIsRefused(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, 3)
	client := c.Dial(ctx)
	_, err := client.Put(ctx, "a", []byte("b"))
	require.NoError(t, err)
	c.awaitConvergence()
	c.Crash(1)
	require.NoError(t, os.RemoveAll(c.Config(1).Dir))
	if err := c.TryStart(1); err == nil {
		t.Fatal("a replica started on no directory")
	}
}

func BenchmarkPut(b *testing.B) {
	for _, replicas := range []int{3, 5} {
		b.Run(fmt.Sprintf("replicas=%d", replicas), func(b *testing.B) { benchmarkPut(b, replicas, 128) })
		b.Run(fmt.Sprintf("replicas=%d/no-session", replicas), func(b *testing.B) {
			benchmarkPut(b, replicas, 128, clients.WithoutSession())
		})
	}
}

// benchmarkPut keeps inFlight puts in flight at each replica, using one client per replica.
func benchmarkPut(b *testing.B, replicas, inFlight int, options ...clients.Option) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	c := startCluster(b, replicas)
	value := make([]byte, 64)
	done := make(chan error, replicas*inFlight)
	var all []*clients.Client
	for range replicas {
		all = append(all, c.Dial(ctx, options...))
	}
	if _, err := all[0].Put(ctx, "warm", value); err != nil {
		b.Fatal(err)
	}
	b.ResetTimer()
	began := cpuSeconds()
	for i, client := range all {
		for j := range inFlight {
			go func() {
				var err error
				key := fmt.Sprintf("c%d-%d", i, j)
				share := b.N / (replicas * inFlight)
				for n := 0; n < max(1, share) && err == nil; n++ {
					payload := wire.AppendOp(nil, &wire.Op{Kind: wire.OpPut, Key: []byte(key), Value: value})
					_, err = client.Raw().Start(ctx, clients.Request{Payload: payload, Replica: epaxos.ReplicaID(i + 1)}).Wait()
				}
				done <- err
			}()
		}
	}
	for range replicas * inFlight {
		if err := <-done; err != nil {
			b.Fatal(err)
		}
	}
	b.StopTimer()
	b.ReportMetric((cpuSeconds()-began)*1e6/float64(b.N), "cpu-us/op")
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "ops/s")
	groups := uint64(0)
	for _, s := range c.Servers {
		groups += s.Status().Groups
	}
	b.ReportMetric(float64(b.N)*float64(replicas)/float64(groups), "ops/group")
}

func cpuSeconds() float64 {
	var usage syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &usage) != nil {
		return 0
	}
	return float64(usage.Utime.Nano()+usage.Stime.Nano()) / 1e9
}

// BenchmarkIdle measures the load of three idle replicas in a single process, as a share of one core.
func BenchmarkIdle(b *testing.B) {
	startCluster(b, 3)
	time.Sleep(2 * time.Second)
	for b.Loop() {
		began, cpu := time.Now(), cpuSeconds()
		time.Sleep(10 * time.Second)
		b.ReportMetric(100*(cpuSeconds()-cpu)/time.Since(began).Seconds(), "%core")
	}
}

// TestReplicaLeavesTheNetworkAfterAnError checks that a replica leaves the network after an internal error, so that its
// peers suspect it and its clients use another replica.
func TestReplicaLeavesTheNetworkAfterAnError(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, 3)
	client := c.Dial(ctx)
	_, err := client.Put(ctx, "a", []byte("b"))
	require.NoError(t, err)
	c.Servers[0].InjectDataLoss()
	<-c.Servers[0].Done()
	poll.Until(t, "replica 2 to suspect replica 1", func() ([]clients.PeerStatus, bool) {
		peers := c.Servers[1].Status().Peers
		return peers, slices.ContainsFunc(peers, func(p clients.PeerStatus) bool {
			return p.Replica == 1 && (p.Suspected || !p.Up)
		})
	})
	if r, err := client.Get(ctx, "a"); err != nil || string(r.Value) != "b" || r.Replica == 1 {
		t.Errorf("get after the fault: %+v, %v", r, err)
	}
	if err := c.TryStart(0); !errors.Is(err, server.ErrRetired) {
		t.Errorf("started again on a directory that has lost data: %v", err)
	}
}

// must ends the test if an operation has failed.
func must[T any](value T, err error) func(testing.TB) T {
	return func(tb testing.TB) T {
		tb.Helper()
		require.NoError(tb, err)
		return value
	}
}
