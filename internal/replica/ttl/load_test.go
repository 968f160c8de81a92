package ttl

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage/memstore"
	"github.com/epaxos/epaxos/verification/longtest"
)

func stateWithTimers(keys []string) *state.State {
	applied := state.New(memstore.New(memstore.Options{}))
	for _, key := range keys {
		applied.Put(epaxos.SpaceTimers, key, wire.AppendTimer(nil, &wire.Timer{TTLMillis: 1000}))
	}
	return applied
}

func TestLoadedRangesHaveAllTheirTimers(t *testing.T) {
	longtest.Slow(t)
	for seed := range uint64(10) {
		random := rand.New(rand.NewPCG(seed, 0))
		randomKey := func(length int) string {
			key := make([]byte, length)
			for i := range key {
				key[i] = "\x00abc\xff"[random.IntN(5)]
			}
			return string(key)
		}
		var keys []string
		for range 20_000 {
			keys = append(keys, randomKey(1+random.IntN(10)))
		}
		slices.Sort(keys)
		keys = slices.Compact(keys)
		ts := NewTimers(Config{}, stateWithTimers(keys), nil)
		for ticks := 0; !ts.isLoaded; ticks++ {
			require.Less(t, ticks, 20, "violation of progress")
			require.NoError(t, ts.load(0))
			for range 100 {
				from := randomKey(1 + random.IntN(5))
				end := wire.PrefixEnd(from)
				loaded, err := ts.ensureLoaded(0, from, end)
				require.NoError(t, err)
				first, _ := slices.BinarySearch(keys, from)
				for i := first; loaded && i < len(keys) && (end == "" || keys[i] < end); i++ {
					require.NotNil(t, ts.root.find(keys[i]), "violation of linearizability: %q has no timer", keys[i])
				}
			}
		}
		require.Equal(t, len(keys), ts.Len())
	}
}
