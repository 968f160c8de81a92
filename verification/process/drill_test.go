package process

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/verification/process/cluster"
	"github.com/epaxos/epaxos/verification/process/traffic"
	"github.com/epaxos/epaxos/verification/process/validate"
)

var (
	drillFlag       = flag.Int("drill", 0, "TestDrill stores this many MiB")
	drillOutageFlag = flag.Int("drill-outage", 10*drillMemoryMiB, "MiB that TestDrill writes while a region is down")
)

const (
	drillMemoryMiB  = 256
	drillValueBytes = 16 << 10
)

// drill is a cluster in three regions with a lossy network.
type drill struct {
	*testing.T
	ctx     context.Context
	cluster *cluster.Cluster
	router  *wan.Router
	clients []*clients.Client // one for each region
	memory  memoryPeak
	written atomic.Int64 // number of large values written so far
}

// TestDrill takes one region down for a long time, lets it return, and then takes down another one. No operator acts.
// Clients must see no error, no resync and no lost lock, and the replicas must stay within their memory. Afterwards, it
// measures what an operator does with that much data (docs/operations.md).
func TestDrill(t *testing.T) {
	if *drillFlag == 0 {
		t.Skip("takes 25 minutes, and needs network namespaces: run it with make drill")
	}
	d := newDrill(t)
	d.step("write the data", func() {
		d.writeLarge(d.ctx, *drillFlag, 0)
		// Wait for all: the farthest replica may lag, because a quorum is faster than its link.
		for _, r := range d.cluster.Replicas {
			d.awaitCaughtUp(r.ID)
		}
	})
	load, err := traffic.Start(d.ctx, d.cluster, traffic.RoamingOnly, *seedFlag)
	require.NoError(t, err)
	defer load.Close()
	stopChecks := d.background(d.checkWatch, d.holdLock, d.contendForLock)
	defer stopChecks()

	require.NoError(t, d.cluster.Replica(3).Kill())
	d.step("write while region 3 is down", func() { d.writeLarge(d.ctx, *drillOutageFlag, 0) })
	stopWrites := d.background(func(ctx context.Context) { d.writeLarge(ctx, 1<<30, time.Second/32) })
	defer stopWrites()
	d.step("region 3 returns under load", func() { d.restart(3) })
	require.NoError(t, d.cluster.Replica(1).Kill())
	d.step("3,000 operations while region 1 is down", func() { require.NoError(t, load.Await(d.ctx, 3000)) })
	d.step("region 1 returns under load", func() { d.restart(1) })

	stopWrites()
	stopChecks()
	require.NoError(t, load.Stop())
	longest, _ := load.LongestOperation(0)
	t.Logf("%s; the longest took %v", load.Describe(), longest.Round(time.Millisecond))
	assert.Zero(t, load.Unknown()+load.Refused(), "failed operations")
	require.NoError(t, load.ReadAtEachReplica(d.ctx))
	_, err = validate.History(load.Operations())
	assert.NoError(t, err)
	d.step("compare the data of the replicas", func() { d.command("check") })
	d.measureOperations()
}

func newDrill(t *testing.T) *drill {
	emulator, err := wan.New(wan.Regions(), *seedFlag)
	require.NoError(t, err)
	require.NoError(t, emulator.SetLinks(wan.Link{Loss: 0.001}))
	d := &drill{T: t}
	d.router, err = wan.NewRouter(emulator)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, d.router.Close()) })
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	d.ctx = ctx
	t.Cleanup(cancel)
	d.cluster, err = cluster.New(ctx, cluster.Options{
		Binary: binary, Dir: t.TempDir(), ReplicaCount: 3, Router: d.router,
		Flags: []string{"--limits-memory", fmt.Sprint(drillMemoryMiB, "MiB")},
	})
	require.NoError(t, err)
	t.Cleanup(func() {
		assert.NoError(t, validate.Logs(d.cluster))
		for _, r := range d.cluster.Replicas {
			if output, _ := r.Output(); t.Failed() {
				t.Logf("the end of the log of replica %d:\n%s", r.ID, output[max(0, len(output)-4000):])
			}
		}
		assert.NoError(t, d.cluster.Close())
	})
	require.NoError(t, d.cluster.Start(ctx))
	for _, r := range d.cluster.Replicas {
		go d.memory.sample(ctx, r.PID)
		client, err := d.cluster.Dial(ctx, r.ID)
		require.NoError(t, err)
		t.Cleanup(func() { client.Close() })
		d.clients = append(d.clients, client)
	}
	return d
}

// step runs a part of the drill, reports what it has cost, and checks the memory.
func (d *drill) step(name string, run func()) {
	d.Helper()
	began, sent := time.Now(), d.router.BytesSent()
	run()
	status := d.status(2)
	d.memory.mu.Lock()
	defer d.memory.mu.Unlock()
	d.Logf("%-42s %4.0f s, %5d MiB between regions, memory %3d MiB (%3d with mapped files), disk %5d MiB, epoch %d",
		name, time.Since(began).Seconds(), (d.router.BytesSent()-sent)>>20, d.memory.anonymousMiB, d.memory.totalMiB,
		status.DiskBytes>>20, status.Members.Epoch)
	assert.LessOrEqual(d, d.memory.anonymousMiB, drillMemoryMiB*5/4)
	d.memory.anonymousMiB = 0
}

// background runs functions until the returned one is called.
func (d *drill) background(all ...func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(d.ctx)
	var running sync.WaitGroup
	for _, run := range all {
		running.Go(func() { run(ctx) })
	}
	return func() {
		cancel()
		running.Wait()
	}
}

// succeeded reports whether err is nil. Unless ctx has ended, an error fails the drill.
func (d *drill) succeeded(ctx context.Context, err error) bool {
	d.Helper()
	return err == nil || ctx.Err() == nil && assert.NoError(d, err)
}

func (d *drill) status(id epaxos.ReplicaID) *clients.Status {
	status, err := d.clients[1].Admin().Status(d.ctx, id)
	require.NoError(d, err)
	return status
}

func (d *drill) command(args ...string) {
	result, err := d.cluster.Command(d.ctx, args...)
	require.NoError(d, err)
	require.NoError(d, result.Err())
}

// writeLarge writes values that do not compress from the first two regions. It visits all keys in turn.
func (d *drill) writeLarge(ctx context.Context, mib int, interval time.Duration) {
	const writerCount = 128
	keyCount, began := int64(*drillFlag)<<20/drillValueBytes, time.Now()
	var started atomic.Int64
	var writers sync.WaitGroup
	for i := range writerCount {
		writers.Go(func() {
			random := rand.NewChaCha8([32]byte{byte(i), byte(d.written.Load())})
			for n := started.Add(1); n <= int64(mib)<<20/drillValueBytes; n = started.Add(1) {
				time.Sleep(time.Until(began.Add(time.Duration(n) * interval)))
				value := make([]byte, drillValueBytes)
				_, _ = random.Read(value) // never fails
				_, err := d.clients[i%2].Put(ctx, fmt.Sprint("large/", d.written.Add(1)%keyCount), value)
				if !d.succeeded(ctx, err) {
					return
				}
			}
		})
	}
	writers.Wait()
}

// restart starts a replica, and waits until it has caught up.
func (d *drill) restart(id epaxos.ReplicaID) {
	require.NoError(d, d.cluster.Replica(id).Start(d.ctx))
	d.awaitCaughtUp(id)
}

// awaitCaughtUp waits until a replica has executed all earlier writes of large values, and leads a write. The write alone
// would prove little, because it interferes with none of them. A range waits for all writes of its span.
func (d *drill) awaitCaughtUp(id epaxos.ReplicaID) {
	client := d.clients[1]
	for {
		ctx, cancel := context.WithTimeout(d.ctx, 3*time.Second)
		_, err := client.Range(ctx, clients.Prefix("large/"), clients.Limit(1), clients.KeysOnly(), clients.AtReplica(id))
		if err == nil {
			err = putAt(ctx, client, id, "back")
		}
		cancel()
		if err == nil {
			return
		}
		require.True(d, cluster.Sleep(d.ctx), "replica %d does not return: %v", id, err)
	}
}

// putAt lets a certain replica lead a put.
func putAt(ctx context.Context, client *clients.Client, id epaxos.ReplicaID, key string) error {
	write := clients.Request{Payload: client.Txn(ctx).Then(clients.OpPut(key, nil)).Payload(), Replica: id}
	return errOf(client.Raw().Start(ctx, write).Wait())
}

// checkWatch writes a counter in region 1, and expects each value in region 2.
func (d *drill) checkWatch(ctx context.Context) {
	watch, err := d.clients[1].Watch(ctx, clients.Prefix("watched"))
	if !d.succeeded(ctx, err) {
		return
	}
	defer watch.Close()
	defer d.background(func(ctx context.Context) {
		for n := 1; ; n++ {
			if _, err := d.clients[0].Put(ctx, "watched", fmt.Append(nil, n)); !d.succeeded(ctx, err) {
				return
			}
		}
	})()
	n := 0
	for event, err := range watch.Events(ctx) {
		if !d.succeeded(ctx, err) || !assert.Equal(d, strconv.Itoa(n+1), string(event.Value), "event %v", event.Type) {
			break
		}
		n++
	}
	d.Logf("the watch has received %d changes", n)
}

// holdLock holds one lock all the time, in the region that fails second.
func (d *drill) holdLock(ctx context.Context) {
	session, err := recipes.NewSession(ctx, d.clients[0], 10*time.Second)
	if !d.succeeded(ctx, err) {
		return
	}
	defer session.Close(d.ctx)
	lock, err := recipes.NewMutex(session, "held").Lock(ctx)
	if !d.succeeded(ctx, err) {
		return
	}
	select {
	case <-lock.Lost():
		d.Errorf("a lock was lost: %v", session.Err())
	case <-ctx.Done():
	}
}

// contendForLock passes a lock between all regions.
func (d *drill) contendForLock(ctx context.Context) {
	var holderCount, lockCount atomic.Int64
	var contenders sync.WaitGroup
	for _, client := range d.clients {
		contenders.Go(func() {
			session, err := recipes.NewSession(ctx, client, 10*time.Second)
			if !d.succeeded(ctx, err) {
				return
			}
			defer session.Close(d.ctx)
			for {
				lock, err := recipes.NewMutex(session, "contended").Lock(ctx)
				if !d.succeeded(ctx, err) {
					return
				}
				assert.EqualValues(d, 1, holderCount.Add(1), "holders of a lock")
				time.Sleep(200 * time.Millisecond)
				holderCount.Add(-1)
				lockCount.Add(1)
				if !d.succeeded(ctx, lock.Unlock(ctx)) {
					return
				}
			}
		})
	}
	contenders.Wait()
	d.Logf("a lock was passed on %d times", lockCount.Load())
}

// measureOperations measures the tasks of an operator on the idle cluster, and finally deletes the data.
func (d *drill) measureOperations() {
	dir := d.TempDir()
	backup := filepath.Join(dir, "backup")
	d.step("restart a replica", func() {
		_, err := d.cluster.Replica(3).Terminate(d.ctx)
		require.NoError(d, err)
		d.restart(3)
	})
	d.step("save a backup", func() { d.command("snapshot", "save", backup) })
	d.step("restore it for one replica", func() {
		require.NoError(d, d.cluster.Restore(d.ctx, backup, nil))
	})
	d.step("a learner joins", func() {
		_, err := d.cluster.Join(d.ctx, "add", "learner", "--learner")
		require.NoError(d, err)
	})
	d.step("delete the data", func() {
		for span := clients.Prefix("large/"); span.From != ""; {
			deleted, err := d.clients[1].DeleteRange(d.ctx, span)
			require.NoError(d, err)
			span.From = deleted.Next
		}
	})
	d.step("wait for its disk space", func() {
		ctx, cancel := context.WithTimeout(d.ctx, 10*time.Minute)
		defer cancel()
		for _, r := range d.cluster.Replicas {
			// The journal keeps some of the deleted values, within its limit.
			for s := d.status(r.ID); s.DiskBytes > min(s.JournalDiskBytes, 1<<30)+256<<20; s = d.status(r.ID) {
				require.True(d, cluster.Sleep(ctx), "replica %d still uses %d MiB", r.ID, s.DiskBytes>>20)
			}
		}
	})
}
