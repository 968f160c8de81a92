package ttl

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/wire"
)

func heapInUse() int {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int(stats.HeapInuse)
}

// One of 32 neighbours in the heap stays, and then the size changes, so that the space between them is not reused.
func TestKeysDoNotFragmentTheHeap(t *testing.T) {
	ts, before := NewTimers(Config{}, nil, nil, nil), heapInUse()
	for keyBytes := 200; keyBytes < 1000; keyBytes += keyBytes / 6 {
		var keys []string
		for i := range 4 << 20 / keyBytes {
			keys = append(keys, fmt.Sprintf("%0*d", keyBytes, i))
			ts.set(0, 0, "eve", false, wire.Timer{Key: keys[i], TTLMillis: 1})
		}
		for i, key := range keys {
			if i%32 != 0 {
				ts.set(0, 0, "eve", false, wire.Timer{Key: key})
			}
		}
	}
	require.Less(t, heapInUse()-before, 16<<20, "violation of boundedness")
	runtime.KeepAlive(ts)
}

func TestKeyArenaKeepsAllKeysInFewBlocks(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	ts, model, peakBytes := NewTimers(Config{}, nil, nil, nil), map[string]bool{}, 0
	for step := range 50_000 {
		n := random.IntN(3000)
		key := fmt.Sprint(n) + strings.Repeat("x", (16<<10-4)>>(n%15))
		timer := wire.Timer{Key: key, Stamp: uint64(step)}
		if delete(model, key); random.IntN(10) < 1+step/5000%2*8 { // the number of timers rises and falls
			timer.TTLMillis, model[key] = 1, true
		}
		ts.set(0, 0, "eve", false, timer)
		if step%300 == 0 {
			ts.Defragment()
			ts.continuePacking()
		}
		peakBytes = max(peakBytes, ts.memory.all.Total())
		if step%500 != 0 {
			continue
		}
		require.Equal(t, len(model), ts.Len())
		liveBytes := map[*keyBlock]int{}
		for key := range model {
			liveBytes[ts.root.find(key).block] += len(key)
		}
		for b, want := range liveBytes {
			require.Equal(t, want, b.liveBytes)
			require.LessOrEqual(t, b.text.Len(), keyBlockBytes)
			for linked := b.first; linked != nil; linked = linked.next {
				require.Same(t, ts.root.find(linked.Key), linked)
				want -= len(linked.Key)
			}
			require.Zero(t, want)
		}
		require.LessOrEqual(t, (len(liveBytes)-2)*keyBlockBytes, peakBytes, "violation of boundedness")
	}
}

// Each block has a short key that stays, or whose timer stops while it is in a batch.
func TestNearlyUnusedBlocksAreFreed(t *testing.T) {
	for _, stops := range []bool{false, true} {
		ts, before := NewTimers(Config{}, nil, nil, nil), heapInUse()
		const blocks = 256
		long := func(i int) string { return fmt.Sprintf("%016000d", i) }
		for i := range 4 * blocks {
			ts.set(0, 0, "eve", false, wire.Timer{Key: long(i), TTLMillis: 1})
			ts.set(0, 0, "eve", false, wire.Timer{Key: fmt.Sprint(i / 4), TTLMillis: 1})
		}
		for i := range 4 * blocks {
			ts.set(0, 0, "eve", false, wire.Timer{Key: long(i)})
		}
		for i := range blocks {
			if key := fmt.Sprint(i); stops {
				require.True(t, ts.addToBatch(batchOwner{}, userBatchesMax, ts.root.find(key)))
				ts.set(0, 0, "eve", false, wire.Timer{Key: key})
			} else {
				require.NoError(t, ts.tickWithoutState())
			}
		}
		require.Less(t, heapInUse()-before, blocks*keyBlockBytes/4, "violation of boundedness")
		runtime.KeepAlive(ts)
	}
}

// tickWithoutState calls Tick before any timer is due.
func (ts *Timers) tickWithoutState() error {
	ts.unloaded, ts.clock = nil, NewAgreedClock(nil)
	return ts.Tick(0, 0, nil, nil, nil)
}

// The worst case for the event loop: a few long keys move blocks with many short ones.
func BenchmarkCompactShortKeys(b *testing.B) {
	ts := NewTimers(Config{}, nil, nil, nil)
	for i := range 1 << 20 {
		ts.set(0, 0, "eve", false, wire.Timer{Key: string([]byte{byte(i), byte(i >> 8), byte(i >> 16)}), TTLMillis: 1})
	}
	full := ts.root.find("\x00\x00\x00")
	for b.Loop() {
		ts.keys.open, ts.keys.sparse = nil, []*keyBlock{full.block}
		ts.keys.compact()
	}
}
