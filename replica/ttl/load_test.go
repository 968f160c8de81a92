package ttl

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage/memstore"
)

func stateWithTimers(keys []string) *state.State {
	applied := state.New(memstore.New(memstore.Options{}))
	for _, key := range keys {
		applied.Put(epaxos.SpaceTimers, key, wire.AppendTimer(nil, &wire.Timer{TTLMillis: 1000}))
	}
	return applied
}

func TestLoadedRangesHaveAllTheirTimers(t *testing.T) {
	for seed := range uint64(10) {
		random := rand.New(rand.NewPCG(seed, 0))
		randomKey := func(length int) string {
			key := make([]byte, length)
			for i := range key {
				key[i] = "\x00abc\xff"[random.IntN(5)]
			}
			return string(key)
		}
		var keys, prefixes []string
		for range 20_000 {
			keys = append(keys, randomKey(1+random.IntN(10)))
		}
		for range 1 << seed {
			prefixes = append(prefixes, randomKey(random.IntN(5)))
		}
		slices.Sort(keys)
		keys = slices.Compact(keys)
		users := []wire.User{{Name: "u", Write: prefixes[:seed]}, {Name: "v", Write: prefixes[seed:]}}
		ts := NewTimers(Config{}, stateWithTimers(keys), users, nil)
		for ticks := 0; !ts.loaded(); ticks++ {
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

func TestManyPrefixesWithFewTimersLoadAtOnce(t *testing.T) {
	var prefixes []string
	for i := range 2000 {
		prefixes = append(prefixes, fmt.Sprint(i, "/"))
	}
	ts := NewTimers(Config{}, stateWithTimers(prefixes), []wire.User{{Name: "u", Write: prefixes}}, nil)
	require.NoError(t, ts.load(0))
	require.True(t, ts.loaded(), "violation of progress")
}

func TestMorePrefixesGetNoMoreTurns(t *testing.T) {
	var keys, prefixes []string
	for i := range wire.PrefixesMax {
		prefixes = append(prefixes, fmt.Sprint(i, "/"))
	}
	users := []wire.User{{Name: "greedy", Write: prefixes}, {Name: "modest", Write: []string{"m/"}}}
	for i := range timersLoadedPerTick / 8 {
		for _, prefix := range slices.Concat(prefixes, users[1].Write) {
			keys = append(keys, fmt.Sprint(prefix, i))
		}
	}
	ts := NewTimers(Config{}, stateWithTimers(keys), users, nil)
	for ticks := 0; ts.root.find("m/99") == nil; ticks++ { // the last key
		require.Less(t, ticks, len(keys), "violation of progress: a timer is never loaded")
		require.NoError(t, ts.load(0))
	}
	require.Less(t, ts.Len(), len(keys)/4, "violation of progress: a user waits for each prefix of another one")
}
