package server_test

import (
	"fmt"
	"runtime"
	"sync"
	"testing"

	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

// TestHeapMatchesDocumentedSizes compares the heap with the table in docs/performance.md. It must not run in parallel
// with other tests.
func TestHeapMatchesDocumentedSizes(t *testing.T) {
	longtest.Only(t, "fills all caches")
	const (
		limit          = 128 << 20
		cache, journal = 16 << 20, limit / 32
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
	c := newCluster(t, 1)
	c.Configure = func(config *server.Config) { config.MemoryBytes, config.RecentBytes = limit, 1<<30 }
	c.StartAll()
	var all sync.WaitGroup
	for i := range writers {
		all.Go(func() {
			for k := range puts {
				op := wire.Op{Kind: wire.OpPut, Key: fmt.Append(nil, i, k), Value: make([]byte, 64+k/(puts-50)*4096)}
				if !c.put(t, c.Servers[0], wire.AppendOp(nil, &op)) {
					return
				}
			}
		})
	}
	all.Wait()
	// The replica truncates its log and writes tables in the background.
	const want = cache + journal + badger + rest
	used := poll.Until(t, fmt.Sprintf("a heap of at most %d bytes", want), func() (int, bool) {
		used := heap() - before
		return used, used <= want
	})
	t.Logf("the heap has %d MiB", used>>20)
}
