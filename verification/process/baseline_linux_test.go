package process

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
	"unsafe"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/epaxos/epaxos/verification/process/cluster"
)

var baselineFlag = flag.String("baseline", "", "TestBaseline compares with the program at this absolute path")

// TestBaseline compares the rates of this program with those of another one, such as the last release. Each program
// fills a cluster of its own, because a program decides how it lays out its tables.
func TestBaseline(t *testing.T) {
	if *baselineFlag == "" || *sizeKeysFlag == 0 {
		t.Skip("a measurement: run it with make baseline PROGRAM=... KEYS=...")
	}
	dir := sizeDir(t)
	start := func(name, program string) *sizedCluster {
		// The scrub of one cluster would take the processor from the other cluster during its turn.
		c := startSizedCluster(t, filepath.Join(dir, fmt.Sprint(name, "-", *sizeKeysFlag)), program, *sizeKeysFlag,
			"--storage-scrub-period", "0s")
		c.fill(t)
		for len(c.Replicas) < *sizeReplicasFlag {
			c.addVoter(t, t)
		}
		c.readTables(t)
		return c
	}
	pair := clusterPair{first: start("this", binary), second: start("baseline", *baselineFlag), secondName: "the baseline"}
	t.Run("warm", func(t *testing.T) {
		pair.compare(t, "gets per second", func(c *sizedCluster) float64 { return c.getRate(t) })
		pair.compare(t, "ranges of 100 keys per second", func(c *sizedCluster) float64 { return c.rangeRate(t) })
	})
	t.Run("cold", func(t *testing.T) {
		pair.compare(t, "cold gets per second", func(c *sizedCluster) float64 {
			defer c.keepTablesCold(t)()
			return c.getRate(t)
		})
	})
	t.Run("puts", func(t *testing.T) {
		pair.first.readTables(t)
		pair.second.readTables(t)
		pair.compare(t, "puts per second", func(c *sizedCluster) float64 { return c.putRate(t) })
	})
}

// keepTablesCold drops the tables from the page cache twenty times a second, as if they were far larger than the memory.
func (c *sizedCluster) keepTablesCold(t *testing.T) (stop func()) {
	drop := func() {
		for _, r := range c.Replicas {
			dropTables(t, r)
		}
	}
	drop()
	ctx, cancel := context.WithCancel(t.Context())
	var dropping sync.WaitGroup
	dropping.Go(func() {
		for ctx.Err() == nil {
			time.Sleep(50 * time.Millisecond)
			drop()
		}
	})
	return func() {
		cancel()
		dropping.Wait()
	}
}

// dropTables removes the tables of a replica from the page cache. Pages that the replica has mapped need root.
func dropTables(t *testing.T, r *cluster.Replica) {
	maps, err := os.ReadFile(fmt.Sprintf("/proc/%d/maps", r.PID()))
	require.NoError(t, err)
	process, err := unix.PidfdOpen(r.PID(), 0)
	require.NoError(t, err)
	defer unix.Close(process)
	for line := range strings.Lines(string(maps)) {
		fields := strings.Fields(line)
		file, err := os.Open(fields[len(fields)-1])
		if err != nil { // not a file, or a table that a compaction has deleted
			continue
		}
		if filepath.Ext(file.Name()) == ".sst" {
			var from, to uintptr
			require.NoError(t, errOf(fmt.Sscanf(line, "%x-%x", &from, &to)))
			mapping := unix.RemoteIovec{Base: from, Len: int(to - from)}
			_, _, errno := unix.Syscall6(unix.SYS_PROCESS_MADVISE, uintptr(process), uintptr(unsafe.Pointer(&mapping)), 1,
				unix.MADV_PAGEOUT, 0, 0)
			require.NotEqual(t, unix.EPERM, errno)
			require.NoError(t, unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED))
		}
		require.NoError(t, file.Close())
	}
}
