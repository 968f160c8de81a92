package server_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

var (
	commandsFlag    = flag.Int("commands", 0, "commands of TestEndurance; 0 is few")
	reportEveryFlag = flag.Int("every", 500_000, "commands between two lines of TestEndurance")
	conflictFlag    = flag.Float64("conflict", 2, "percent of the commands of TestEndurance that go to one key")
)

// resourceUsage is one line of the output of TestEndurance.
type resourceUsage struct {
	Commands      int64   `json:"commands"`
	Seconds       float64 `json:"seconds"`
	HeapBytes     uint64  `json:"heap_bytes"` // heap of all replicas, after a garbage collection
	DiskBytes     uint64  `json:"disk_bytes"` // size of the largest data directory
	LogBytes      uint64  `json:"log_bytes"`  // size of the longest log
	GroupsSaved   uint64  `json:"groups"`     // most log groups that any replica has saved
	GroupsKept    uint64  `json:"kept"`       // most log groups that any replica still has
	FastPathShare float64 `json:"fast"`       // fast path commits per instance
}

func (c *cluster) measureUsage(commands int64, since time.Time) resourceUsage {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	e := resourceUsage{Commands: commands, Seconds: time.Since(since).Seconds(), HeapBytes: m.HeapAlloc}
	var fast, led uint64
	for _, s := range c.Servers {
		status := s.StatusNow()
		e.DiskBytes, e.LogBytes = max(e.DiskBytes, status.DiskBytes), max(e.LogBytes, status.LogBytes)
		e.GroupsSaved, e.GroupsKept = max(e.GroupsSaved, status.Groups), max(e.GroupsKept, status.Groups+1-status.GroupFirst)
		fast += status.Fast
		led += status.Fast + status.Slow
	}
	e.FastPathShare = float64(fast) / float64(max(led, 1))
	return e
}

// TestEndurance runs -commands writes and prints the memory and disk usage. At the end, the idle replicas must have
// deleted all data that isn't needed, and a crashed replica must be able to restart with the rest.
func TestEndurance(t *testing.T) {
	commands := *commandsFlag
	if commands == 0 {
		commands = 20_000
		longtest.Only(t, "writes 20,000 times")
	}
	c := startCluster(t, 3)
	c.runWriters(t, commands)

	c.awaitConvergence()
	c.awaitTruncation(t)
	c.Restart(1)
	c.runWriters(t, 500)
	c.awaitConvergence()
	for i, s := range c.Servers {
		if status := s.StatusNow(); status.Malformed > 0 {
			t.Errorf("replica %d called %d messages malformed", i+1, status.Malformed)
		}
	}
}

// runWriters runs many writers at each replica.
func (c *cluster) runWriters(t *testing.T, commands int) {
	const writers, keys = 200, 10_000
	var done atomic.Int64
	var all sync.WaitGroup
	began := time.Now()
	for i := range writers * len(c.Servers) {
		s := c.Servers[i%len(c.Servers)]
		all.Go(func() {
			random := rand.New(rand.NewPCG(*seedFlag, uint64(i)))
			value := make([]byte, 64)
			for {
				n := done.Add(1)
				if n > int64(commands) {
					return
				}
				key := fmt.Sprintf("k%d", random.IntN(keys))
				if random.Float64()*100 < *conflictFlag {
					key = "hot"
				}
				op := wire.Op{Kind: wire.OpPut, Key: []byte(key), Value: value}
				if !c.put(t, s, wire.AppendOp(nil, &op)) {
					return
				}
				if n%int64(*reportEveryFlag) == 0 {
					line, err := json.Marshal(c.measureUsage(n, began))
					if err != nil {
						t.Error(err)
					}
					fmt.Println(string(line))
				}
			}
		})
	}
	all.Wait()
	line, _ := json.Marshal(c.measureUsage(int64(commands), began))
	t.Logf("%s", line)
}

// put writes a key. If the replica has not reached a quorum yet, it tries again.
func (c *cluster) put(t *testing.T, s *server.Server, payload []byte) bool {
	for t.Context().Err() == nil {
		reply, err := s.Execute(t.Context(), payload)
		if err == nil {
			return true
		}
		if reply.Outcome != server.NotApplied {
			t.Error(err)
			return false
		}
		time.Sleep(10 * time.Millisecond)
	}
	return false
}

// awaitTruncation waits until the replicas have deleted the executed instances, except for a rest that is too small to
// be deleted.
func (c *cluster) awaitTruncation(t *testing.T) {
	const keptMax = 500
	poll.Within(t, 5*time.Minute, "truncation", func() (string, bool) {
		pending := ""
		for i, s := range c.Servers {
			status := s.StatusNow()
			kept := status.Groups + 1 - status.GroupFirst
			if fmt.Sprint(status.Truncated) != fmt.Sprint(status.HighestSlots) || status.HeldInstances > 0 || kept > keptMax {
				pending += fmt.Sprintf("replica %d: truncated %v of %v, %d groups kept, held back by %d\n", i+1,
					status.Truncated, status.HighestSlots, kept, status.HeldBy)
			}
		}
		return pending, pending == ""
	})
}
