package server_test

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/verification/longtest"
)

// TestMemoryTable compares the heap with the table in docs/performance.md. It must not run in parallel with other
// tests.
func TestMemoryTable(t *testing.T) {
	longtest.Only(t, "fills all caches")
	const (
		limit          = 128 << 20
		cache, journal = limit / 16, limit / 16
		badger         = 24 << 20 // one table in memory, and the buffers for writing it to a file
		rest           = 8 << 20
		writers, puts  = 200, 300
	)
	heap := func() int {
		runtime.GC()
		runtime.GC() // empties the pools
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	before := heap()
	c := startCluster(t, 1)
	c.tune = func(config *server.Config) { config.MemoryBytes, config.JournalBytes = limit, 1<<30 }
	c.startAll()
	var all sync.WaitGroup
	for i := range writers {
		all.Go(func() {
			for k := range puts {
				op := wire.Op{Kind: wire.OpPut, Key: fmt.Append(nil, i, k), Value: make([]byte, 64+k/(puts-50)*4096)}
				if !c.put(t, c.servers[0], wire.AppendOp(nil, &op)) {
					return
				}
			}
		})
	}
	all.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for { // the replica forgets commands and writes tables in the background
		used := heap() - before
		if used <= cache+journal+badger+rest {
			t.Logf("the heap has %d MiB", used>>20)
			return
		}
		select {
		case <-ctx.Done():
			t.Fatalf("the heap has %d MiB, but the table explains only %d", used>>20, (cache+journal+badger+rest)>>20)
		case <-time.After(100 * time.Millisecond):
		}
	}
}
