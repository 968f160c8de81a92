package server_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/identity"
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
		cache, journal = 16 << 20, limit / 16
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
	c.Configure = func(config *server.Config) { config.MemoryBytes, config.JournalBytes = limit, 1<<30 }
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

// Rule U19.
func TestShortageOfMemoryShrinksShares(t *testing.T) {
	t.Parallel()
	const limit = 128 << 20
	c := newCluster(t, 1)
	c.Configure = func(config *server.Config) {
		config.MemoryBytes, config.LiveHeapBytes = limit, func() int64 { return limit }
	}
	s := c.Start(0)
	poll.Until(t, "a saturated voter", func() (any, bool) { return nil, s.AnySaturated() })
	require.Equal(t, 2, s.LongReadsMax())
}

// Rule U24.
func TestConnectionsFollowTheHeap(t *testing.T) {
	t.Parallel()
	const limit, unused, room = 256 << 20, 20 << 20, 12 << 20
	const admitted = room / 2 / gateway.ConnBytes
	var liveBytes atomic.Int64
	var checked atomic.Bool
	c := newCluster(t, 1)
	c.Configure = func(config *server.Config) {
		config.MemoryBytes, config.LiveHeapBytes = limit, liveBytes.Load
		config.UnusedHeapBytes = func() int64 { checked.Store(true); return unused }
	}
	s := c.Start(0)
	require.NoError(t, c.dialGreedy(t.Context()).Close())
	greedy := must(profile.Load(filepath.Join(c.Dir, "greedy.yaml")))(t)
	config := greedy.TLS.Clone()
	config.NextProtos = []string{identity.ClientProtocol}
	hello := clientproto.AppendFrame(nil, func(b []byte) []byte {
		return wire.AppendClientHello(b, &wire.ClientHello{FormatMin: wire.FormatMin, FormatMax: wire.Format})
	})
	connect := func() error {
		conn, err := quic.DialAddr(t.Context(), greedy.Endpoints[0], config, &quic.Config{KeepAlivePeriod: time.Second})
		if err != nil {
			return err
		}
		t.Cleanup(func() { conn.CloseWithError(0, "") })
		stream, err := conn.OpenStream()
		if err == nil {
			_, _ = stream.Write(hello) // the read reports an error, too
			_, err = stream.Read(make([]byte, 1))
		}
		return err
	}

	// Unused space only counts if it was there before the collection.
	poll.Until(t, "a check of the heap", func() (any, bool) { return nil, checked.Load() })
	liveBytes.Store(limit - unused - room)
	poll.Until(t, "a saturated voter", func() (any, bool) { return nil, s.AnySaturated() })
	for range admitted - 1 { // the closed client may still count
		require.NoError(t, connect(), "violation of progress: a connection within the limit is refused")
	}
	require.ErrorContains(t, errors.Join(connect(), connect()), "short of memory", "violation of boundedness: connections")
	liveBytes.Store(limit / 2)
	poll.Until(t, "another connection", func() (any, bool) { err := connect(); return err, err == nil })
}
