package process

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/verification/process/cluster"
)

// This file creates the clusters of TestSize, and fills them. A cluster continues with what its directory has, so that
// the steps of the drill can be run one at a time.

const (
	sizeMemoryMiB = 1024
	// sizePrefix lets Redis clients see the keys. With it, a key and its value have 120 bytes.
	sizePrefix     = "redis/0/"
	sizeValueBytes = 96
)

// sizedKey returns the name of key n. The names are spread evenly, and their order has nothing to do with that of n.
func sizedKey(n int) string {
	x := uint64(n) * 0x9e3779b97f4a7c15 // each step can be undone, so all keys differ
	x = (x ^ x>>32) * 0xd6e8feb86659fd93
	return fmt.Sprintf("%s%016x", sizePrefix, x^x>>32)
}

var sizedValues = sync.OnceValue(func() []byte { return randomText(1 << 20) })

func sizedValue() []byte {
	return sizedValues()[rand.IntN(len(sizedValues())-sizeValueBytes):][:sizeValueBytes]
}

// sizedCluster is a cluster on loopback with a number of keys.
type sizedCluster struct {
	*cluster.Cluster
	keyCount int
	dir      string
	clients  []*clients.Client // one for each replica
	memory   memoryPeak
}

// sizeDir returns the directory for the clusters of a test.
func sizeDir(t *testing.T) string {
	if *sizeDirFlag == "" {
		return t.TempDir()
	}
	require.NoError(t, os.MkdirAll(*sizeDirFlag, 0o700))
	return *sizeDirFlag
}

// startSizedCluster starts the cluster in a directory. A new one has a single replica, and no keys. flags are
// further flags of serve.
func startSizedCluster(t *testing.T, dir, program string, keyCount int, flags ...string) *sizedCluster {
	c := &sizedCluster{keyCount: keyCount, dir: dir}
	options := cluster.Options{
		Binary: program, Dir: c.dir, ReplicaCount: 1,
		Flags: append(flags, "--limits-memory", fmt.Sprint(sizeMemoryMiB, "MiB"), "--storage-compare-period", "10s"),
	}
	err := os.Mkdir(c.dir, 0o700)
	if errors.Is(err, fs.ErrExist) {
		c.Cluster, err = cluster.Reopen(options)
	} else if err == nil {
		c.Cluster, err = cluster.New(t.Context(), options)
	}
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, c.Close()) })
	require.NoError(t, c.Start(t.Context()))
	for _, r := range c.Replicas {
		c.follow(t, r)
	}
	return c
}

// follow connects a client to a replica, and watches its memory, until the end of the drill.
func (c *sizedCluster) follow(drill *testing.T, r *cluster.Replica) {
	go c.memory.sample(drill.Context(), r.PID)
	client, err := c.Dial(drill.Context(), r.ID)
	require.NoError(drill, err)
	drill.Cleanup(func() { client.Close() })
	c.clients = append(c.clients, client)
}

func (c *sizedCluster) randomKey() string { return sizedKey(rand.IntN(c.keyCount)) }

// fill writes the keys that the cluster does not have yet, and returns their number.
func (c *sizedCluster) fill(t *testing.T) (written int) {
	const keysPerStep = 1_000_000
	progressPath := filepath.Join(c.dir, "filled")
	text, _ := os.ReadFile(progressPath) // it is missing at first
	filled, _ := strconv.Atoi(string(text))
	for filled < c.keyCount {
		began, first, count := time.Now(), filled, min(keysPerStep, c.keyCount-filled)
		c.putAll(t, count, func(i int) clients.Op { return clients.OpPut(sizedKey(first+i), sizedValue()) })
		filled += count
		written += count
		require.NoError(t, os.WriteFile(progressPath, fmt.Append(nil, filled), 0o600))
		if filled < c.keyCount {
			left := time.Since(began) * time.Duration(c.keyCount-filled) / keysPerStep
			t.Logf("%d of %d keys, %v left", filled, c.keyCount, left.Round(time.Second))
		}
	}
	return written
}

// putAll sends a number of puts in batches.
func (c *sizedCluster) putAll(t *testing.T, count int, put func(i int) clients.Op) {
	const writerCount, batchKeys = 4, 1024
	var writers sync.WaitGroup
	errs := make([]error, writerCount)
	for w := range writerCount {
		writers.Go(func() {
			for first := w * batchKeys; first < count && errs[w] == nil; first += writerCount * batchKeys {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
				batch := c.clients[0].Batch(ctx)
				for i := first; i < min(first+batchKeys, count); i++ {
					batch.Add(put(i))
				}
				errs[w] = errOf(batch.Do())
				cancel()
			}
		})
	}
	writers.Wait()
	require.NoError(t, errors.Join(errs...))
}

// readTables reads the tables of all replicas, so that the system caches them if it has the memory.
func (c *sizedCluster) readTables(t *testing.T) {
	paths, err := filepath.Glob(filepath.Join(c.dir, "cluster", "*", "data", "*.sst"))
	require.NoError(t, err)
	require.NotEmpty(t, paths)
	for _, path := range paths {
		if file, err := os.Open(path); err == nil { // otherwise, a compaction has deleted it
			require.NoError(t, errors.Join(errOf(io.Copy(io.Discard, file)), file.Close()))
		}
	}
}

// addVoter lets an empty replica join, and waits until it votes.
func (c *sizedCluster) addVoter(drill, t *testing.T) {
	r, err := c.Join(t.Context(), "add", fmt.Sprint("n", len(c.Replicas)+1), "--force")
	require.NoError(t, err)
	c.follow(drill, r)
}

func (c *sizedCluster) status(t *testing.T, id epaxos.ReplicaID) *clients.Status {
	status, err := c.clients[id-1].Admin().Status(t.Context(), id)
	require.NoError(t, err)
	return status
}

// command runs a command that must succeed, and returns its output.
func (c *sizedCluster) command(t *testing.T, args ...string) cluster.CommandResult {
	result, err := c.Command(t.Context(), args...)
	require.NoError(t, err)
	require.NoError(t, result.Err())
	return result
}

// count counts the keys with a prefix. flags are those of the command.
func (c *sizedCluster) count(t *testing.T, prefix string, flags ...string) int {
	args := append([]string{"range", "--prefix", prefix, "--count-only", "-o", "raw"}, flags...)
	var count int
	_, err := fmt.Sscan(c.command(t, args...).Stdout, &count)
	require.NoError(t, err)
	return count
}
