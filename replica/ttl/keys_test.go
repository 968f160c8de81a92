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

func TestKeyStoreKeepsAllKeysInFewBlocks(t *testing.T) {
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
		peakBytes = max(peakBytes, ts.memory.all.Total())
		if step%500 != 0 {
			continue
		}
		require.Equal(t, len(model), ts.Len())
		liveBytes := map[*keyBlock]int{}
		for key := range model {
			liveBytes[ts.root.find(key).block] += keyLengthBytes + len(key)
		}
		for b, want := range liveBytes {
			require.Equal(t, want, b.liveBytes)
			require.LessOrEqual(t, b.text.Len(), keyBlockBytes)
		}
		require.LessOrEqual(t, (len(liveBytes)-1)*keyBlockBytes, peakBytes, "violation of boundedness")
	}
}
