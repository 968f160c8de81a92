package process

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
	"github.com/epaxos/epaxos/verification/process/cluster"
)

var (
	disastersFlag = flag.Int("disasters", 1, "the runs of TestThreeOfFiveAreDestroyed")
	mergeKeysFlag = flag.Int("merge-keys", 0, "TestMergeOfManyKeys merges two directories with this many small keys")
)

// Three of five voters in five regions are destroyed under load, while the link between the other two is cut. The new
// cluster must have all that one of the two has executed.
func TestThreeOfFiveAreDestroyed(t *testing.T) {
	longtest.Only(t, "runs five replicas under load")
	for run := range uint64(*disastersFlag) {
		seed := *seedFlag + run
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			destroyThreeOfFive(t, seed)
		})
	}
}

const sharedCounter = "counter"

// regionalLoad has two writers in each region. They write keys of their own, and now and then increment one counter.
type regionalLoad struct {
	clients      []*clients.Client // by site
	acknowledged [5]atomic.Int64   // by site
	stop         func()
}

func startRegionalLoad(t *testing.T, c *cluster.Cluster) *regionalLoad {
	l := &regionalLoad{}
	ctx, cancel := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	l.stop = func() { cancel(); writers.Wait() }
	t.Cleanup(l.stop)
	for site, r := range c.Replicas {
		client, err := c.Dial(ctx, r.ID)
		require.NoError(t, err)
		t.Cleanup(func() { client.Close() })
		l.clients = append(l.clients, client)
		for writer := range 2 {
			writers.Go(func() {
				for n := 0; ctx.Err() == nil; n++ {
					if writer == 0 && n%4 == 3 {
						_, _ = client.Increment(ctx, sharedCounter, 1)
					} else if _, err := client.Put(ctx, fmt.Sprintf("%d/%d/%d", site, writer, n), fmt.Append(nil, n)); err == nil {
						l.acknowledged[site].Add(1)
					}
				}
			})
		}
	}
	return l
}

// awaitWrites waits until each of some sites has got a number of further acknowledgements.
func (l *regionalLoad) awaitWrites(t *testing.T, count int64, sites ...int) {
	wanted := map[int]int64{}
	for _, site := range sites {
		wanted[site] = l.acknowledged[site].Load() + count
	}
	for _, site := range sites {
		poll.Until(t, "writes", func() (any, bool) { return site, l.acknowledged[site].Load() >= wanted[site] })
	}
}

func readAllKeys(t *testing.T, client *clients.Client, options ...clients.RangeOption) map[string]string {
	all := map[string]string{}
	for entry, err := range client.Scan(t.Context(), clients.Span{}, options...) {
		require.NoError(t, err)
		all[entry.Key] = string(entry.Value)
	}
	return all
}

func destroyThreeOfFive(t *testing.T, seed uint64) {
	regions, err := wan.Named("wan5")
	require.NoError(t, err)
	c := startClusterWith(t, cluster.Options{ReplicaCount: 5, Profile: &regions, Seed: seed})
	r := rand.New(rand.NewPCG(seed, 0))
	sites := r.Perm(5)
	left, lost := sites[:2], sites[2:]

	load := startRegionalLoad(t, c)
	load.awaitWrites(t, 5+r.Int64N(20), sites...)
	require.NoError(t, c.Network.Cut(left[0], left[1], true))
	load.awaitWrites(t, 2+r.Int64N(6), left...)
	for _, site := range lost {
		require.NoError(t, c.Network.SetDown(site, true)) // at once, because a kill takes a while
	}
	for _, site := range lost {
		require.NoError(t, c.Replicas[site].Kill())
		require.NoError(t, c.Replicas[site].Wipe())
	}
	load.stop()

	file := filepath.Join(t.TempDir(), "last.snapshot")
	merge := []string{"snapshot", "save", file, "--yes"}
	var executed []map[string]string
	for _, site := range left {
		replica := c.Replicas[site]
		executed = append(executed, readAllKeys(t, load.clients[site], clients.Stale, clients.AtReplica(epaxos.ReplicaID(site+1))))
		_, err := replica.Terminate(t.Context())
		require.NoError(t, err)
		merge = append(merge, "--dir", replica.DataDir)
	}
	result, err := c.Command(t.Context(), merge...)
	require.NoError(t, err)
	require.NoError(t, result.Err())

	require.NoError(t, c.Restore(t.Context(), file, func(addr string) {
		client, err := clients.Dial(t.Context(), []string{addr}, clients.WithTLS(c.ClientProfile.TLS))
		require.NoError(t, err)
		defer client.Close()
		restored := readAllKeys(t, client)
		for _, keys := range executed {
			requireIncludes(t, restored, keys)
		}
		t.Logf("%d keys; only at the first survivor %d, only at the second %d", len(restored),
			countMissing(executed[0], executed[1]), countMissing(executed[1], executed[0]))
	}))
}

func requireIncludes(t *testing.T, restored, survivor map[string]string) {
	require.NotEmpty(t, survivor)
	for key, value := range survivor {
		if key != sharedCounter {
			require.Equal(t, value, restored[key], "violation of durability: key %s", key)
			continue
		}
		before, _ := strconv.Atoi(value)
		after, _ := strconv.Atoi(restored[key])
		require.GreaterOrEqual(t, after, before, "violation of durability: the counter")
	}
}

// countMissing returns how many of some keys another replica lacks.
func countMissing(keys, other map[string]string) int {
	missing := maps.Clone(keys)
	maps.DeleteFunc(missing, func(key, _ string) bool { return other[key] != "" })
	return len(missing)
}

// TestMergeOfManyKeys compares the time of a merge with that of a backup, and checks its memory.
func TestMergeOfManyKeys(t *testing.T) {
	if *mergeKeysFlag == 0 {
		t.Skip("run it with make campaign NAME=merge")
	}
	c := startSizedCluster(t, filepath.Join(sizeDir(t), fmt.Sprint(*mergeKeysFlag, "-keys")), binary, *mergeKeysFlag)
	c.fill(t)
	if len(c.Replicas) < 2 {
		c.addVoter(t, t)
	}
	dir := t.TempDir()
	backupTime := timeKeys(t, "backup", func() int {
		c.command(t, "snapshot", "save", filepath.Join(dir, "backup"))
		return c.keyCount
	})
	require.NoError(t, c.KillAll())

	merge := exec.CommandContext(t.Context(), binary, "snapshot", "save", filepath.Join(dir, "merged"),
		"--dir", c.Replica(1).DataDir, "--dir", c.Replica(2).DataDir, "--profile", c.ProfilePath())
	var memory memoryPeak
	mergeTime := timeKeys(t, "merge", func() int {
		require.NoError(t, merge.Start())
		go memory.sample(t.Context(), func() int { return merge.Process.Pid })
		require.NoError(t, merge.Wait())
		return c.keyCount
	})
	require.Contains(t, c.command(t, "snapshot", "verify", filepath.Join(dir, "merged")).Stdout, fmt.Sprint(c.keyCount, " keys"))
	memory.mu.Lock()
	defer memory.mu.Unlock()
	t.Logf("the merge takes %.2f times as long, with %d MiB", mergeTime.Seconds()/backupTime.Seconds(), memory.anonymousMiB)
	require.LessOrEqual(t, memory.anonymousMiB, sizeMemoryMiB)
}
