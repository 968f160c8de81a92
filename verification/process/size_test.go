package process

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/verification/process/cluster"
	"github.com/epaxos/epaxos/verification/process/validate"
)

var (
	sizeKeysFlag     = flag.Int("size-keys", 0, "TestSize stores this many small keys")
	sizeReplicasFlag = flag.Int("size-replicas", 3, "the voters of TestSize")
	sizeDirFlag      = flag.String("size-dir", "", "TestSize keeps its clusters in this directory, and uses those that are there")
)

const (
	// referenceKeys is the size of the cluster with which TestSize compares.
	referenceKeys = 100_000
	// partPrefix is that of one key in 256.
	partPrefix = sizePrefix + "00"
)

// sizeDrill has a large cluster, and a small one with the same settings.
type sizeDrill struct {
	t            *testing.T
	dir          string
	large, small *sizedCluster
	clusterPair
}

// TestSize fills a cluster with small keys in random order, and times what applications and operators do with it. It
// checks the results, and that the replicas stay within their memory. Each step leaves the same keys behind, so with
// -size-dir, later runs can choose steps with -run.
func TestSize(t *testing.T) {
	if *sizeKeysFlag == 0 {
		t.Skip("takes two hours for 50 million keys: run it with make drill KEYS=50000000")
	}
	require.NotEqual(t, referenceKeys, *sizeKeysFlag, "that is the size of the other cluster")
	d := &sizeDrill{t: t, dir: sizeDir(t)}
	start := func(keyCount int) *sizedCluster {
		return startSizedCluster(t, filepath.Join(d.dir, fmt.Sprint(keyCount, "-keys")), binary, keyCount)
	}
	d.large, d.small = start(*sizeKeysFlag), start(referenceKeys)
	d.clusterPair = clusterPair{first: d.large, second: d.small, secondName: fmt.Sprint(referenceKeys, " keys")}
	d.step("fill", d.fill)
	d.step("join", d.join)
	d.step("scrub", d.scrub)
	d.step("rates", d.compareRates)
	d.step("interfaces", d.compareInterfaces)
	d.step("restart", d.compareRestarts)
	d.step("expiry", d.expire)
	d.step("count", d.count)
	d.step("export", d.export)
	d.step("delete and import", d.deleteAndImport)
	d.step("backup and restore", d.backUpAndRestore)
	assert.NoError(t, validate.Logs(d.large.Cluster))
}

// step runs a subtest, and then checks the memory of the large cluster. The drill ends if a step fails.
func (d *sizeDrill) step(name string, run func(t *testing.T)) {
	passed := d.t.Run(name, func(t *testing.T) {
		run(t)
		diskBytes := d.large.status(t, 1).DiskBytes
		memory := &d.large.memory
		memory.mu.Lock()
		defer memory.mu.Unlock()
		t.Logf("memory %d MiB, disk %d MiB", memory.anonymousMiB, diskBytes>>20)
		assert.LessOrEqual(t, memory.anonymousMiB, sizeMemoryMiB)
		memory.anonymousMiB = 0
	})
	if !passed {
		d.t.FailNow()
	}
}

// timeKeys reports how long run takes, which returns the number of keys that it has processed.
func timeKeys(t *testing.T, what string, run func() (keys int)) time.Duration {
	t.Helper()
	began := time.Now()
	keys := run()
	took := time.Since(began)
	t.Logf("%s: %d keys in %.1f s, %.0f per second", what, keys, took.Seconds(), float64(keys)/took.Seconds())
	return took
}

// fill writes the keys while a cluster has one replica, because all replicas share the processors of this machine.
func (d *sizeDrill) fill(t *testing.T) {
	d.small.fill(t)
	timeKeys(t, "write", func() int { return d.large.fill(t) })
}

func (d *sizeDrill) join(t *testing.T) {
	for len(d.small.Replicas) < *sizeReplicasFlag {
		d.small.addVoter(d.t, t)
	}
	for len(d.large.Replicas) < *sizeReplicasFlag {
		timeKeys(t, "a new voter", func() int {
			d.large.addVoter(d.t, t)
			return d.large.keyCount
		})
	}
}

// scrub waits for the scrub that follows a start, and lets the voters compare their checksums.
func (d *sizeDrill) scrub(t *testing.T) {
	c := d.large
	if c.status(t, 1).DiskBytes > 1<<30 { // a small directory is verified at the start
		c.restartFirst(t, (*cluster.Replica).Kill)
		timeKeys(t, "the first scrub", func() int {
			for c.status(t, 1).Scrubs == 0 {
				time.Sleep(time.Second)
			}
			return c.keyCount
		})
	}
	var check cluster.CommandResult
	for check.Stdout == "" || strings.Contains(check.Stdout, "not compared yet") {
		require.True(t, cluster.Sleep(t.Context()))
		var err error
		check, err = c.Command(t.Context(), "check") // with two voters, it also complains that neither may fail
		require.NoError(t, err)
	}
	require.Regexp(t, `(?m)^data +ok`, check.Stdout)
}

func (d *sizeDrill) compareRates(t *testing.T) {
	getRate := func(c *sizedCluster) float64 { return c.getRate(t) }
	d.compare(t, "gets per second, with what the system has cached", getRate)
	d.large.readTables(t)
	d.compare(t, "gets per second, after all tables were read", getRate)
	d.compare(t, "ranges of 100 keys per second", func(c *sizedCluster) float64 { return c.rangeRate(t) })
	d.compare(t, "puts per second", func(c *sizedCluster) float64 { return c.putRate(t) })
}

func (d *sizeDrill) compareInterfaces(t *testing.T) {
	large, small := timedOperations(t, d.large), timedOperations(t, d.small)
	for i, o := range large {
		t.Logf("%-9s through %-7s %8.2f ms, and %6.2f with %d keys", o.operation, o.through,
			o.medianTime(t, d.large).Seconds()*1000, small[i].medianTime(t, d.small).Seconds()*1000, referenceKeys)
	}
}

func (d *sizeDrill) compareRestarts(t *testing.T) {
	terminate := func(r *cluster.Replica) error { return errOf(r.Terminate(t.Context())) }
	d.compare(t, "ms from a start to the first write", func(c *sizedCluster) float64 {
		return c.restartFirst(t, terminate).Seconds() * 1000
	})
	d.compare(t, "the same after a crash", func(c *sizedCluster) float64 {
		return c.restartFirst(t, (*cluster.Replica).Kill).Seconds() * 1000
	})
}

// restartFirst stops the first replica after some writes, and returns the time from its start until it has led a write.
// That replica has received the keys in random order.
func (c *sizedCluster) restartFirst(t *testing.T, stop func(*cluster.Replica) error) time.Duration {
	c.putAll(t, 10_000, func(int) clients.Op { return clients.OpPut(c.randomKey(), sizedValue()) })
	r := c.Replica(1)
	require.NoError(t, stop(r))
	began := time.Now()
	require.NoError(t, r.Start(t.Context()))
	client, err := c.Dial(t.Context(), r.ID) // the old one pauses between its attempts to connect
	require.NoError(t, err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for putAt(ctx, client, r.ID, "back") != nil {
		require.True(t, cluster.Sleep(ctx), "the replica does not return")
	}
	return time.Since(began)
}

// expire lets keys expire that lie between all others, and have the same deadline.
func (d *sizeDrill) expire(t *testing.T) {
	const count = 100_000
	c, deadline := d.large, time.Now().Add(30*time.Second)
	keyOf := func(i int) string { return sizedKey(c.keyCount + i) }
	before := c.status(t, 1).ExpiringKeys
	c.putAll(t, count, func(i int) clients.Op { return clients.OpPut(keyOf(i), sizedValue(), clients.WithExpiry(deadline)) })
	time.Sleep(time.Until(deadline))
	timeKeys(t, "expire", func() int {
		for c.status(t, 1).ExpiringKeys > before {
			require.True(t, cluster.Sleep(t.Context()))
		}
		return count
	})
	result, err := c.clients[0].Get(t.Context(), keyOf(rand.IntN(count)))
	require.NoError(t, err)
	require.False(t, result.Found)
}

func (d *sizeDrill) count(t *testing.T) {
	timeKeys(t, "count", func() int {
		require.Equal(t, d.large.keyCount, d.large.count(t, sizePrefix))
		return d.large.keyCount
	})
}

func (d *sizeDrill) export(t *testing.T) {
	export := exec.CommandContext(t.Context(), binary, "export", "--prefix", sizePrefix, "--profile", d.large.ProfilePath())
	output, err := export.StdoutPipe()
	require.NoError(t, err)
	timeKeys(t, "export", func() (keys int) {
		require.NoError(t, export.Start())
		for lines := bufio.NewScanner(output); lines.Scan(); {
			keys++
		}
		require.NoError(t, export.Wait())
		keys -= 2 // its first and its last line
		require.Equal(t, d.large.keyCount, keys)
		return keys
	})
}

// deleteAndImport deletes a part of the keys, and imports them again.
func (d *sizeDrill) deleteAndImport(t *testing.T) {
	c, path := d.large, filepath.Join(d.dir, "part.jsonl")
	file, err := os.Create(path)
	require.NoError(t, err)
	export := exec.CommandContext(t.Context(), binary, "export", "--prefix", partPrefix, "--profile", c.ProfilePath())
	export.Stdout = file
	require.NoError(t, errors.Join(export.Run(), file.Close()))
	keys := c.count(t, partPrefix)
	timeKeys(t, "del --prefix", func() int {
		c.command(t, "del", "--prefix", partPrefix)
		return keys
	})
	timeKeys(t, "count where they were", func() int {
		require.Zero(t, c.count(t, partPrefix))
		return keys
	})
	timeKeys(t, "import", func() int {
		c.command(t, "import", path)
		return keys
	})
	require.Equal(t, keys, c.count(t, partPrefix))
	require.NoError(t, os.Remove(path))
}

func (d *sizeDrill) backUpAndRestore(t *testing.T) {
	c, path := d.large, filepath.Join(d.dir, "backup")
	require.NoError(t, os.RemoveAll(path))
	defer os.Remove(path)
	partKeys := c.count(t, partPrefix)
	backupTime := timeKeys(t, "backup", func() int {
		c.command(t, "snapshot", "save", path)
		return c.keyCount
	})
	began := time.Now()
	require.NoError(t, c.Restore(t.Context(), path, func(addr string) {
		took := time.Since(began)
		t.Logf("restore on one replica: %.1f s, %.2f times as long", took.Seconds(), took.Seconds()/backupTime.Seconds())
		require.Equal(t, partKeys, c.count(t, partPrefix, "--endpoint", addr))
	}))
}
