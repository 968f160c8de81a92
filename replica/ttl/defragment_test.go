package ttl

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"weak"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/wire"
)

func TestDefragmentMovesTimers(t *testing.T) {
	const count = 3 * blocksPerTick * timersPerBlock
	ts := NewTimers(Config{}, nil, nil, nil)
	set := func(i int, ttlMillis uint64) {
		ts.set(0, 0, strings.Clone("eve"), false, wire.Timer{Key: fmt.Sprint(i), TTLMillis: ttlMillis})
	}
	var originals []weak.Pointer[timer]
	for i := range count {
		set(i, uint64(1+i))
		originals = append(originals, weak.Make(ts.root.find(fmt.Sprint(i))))
	}
	require.True(t, ts.addToBatch(batchOwner{}, 1, ts.root.find("0")))
	ts.batches[0].proposal = 1

	ts.Defragment()
	for tick := range 4 {
		require.NoError(t, ts.tickWithoutState())
		require.Equal(t, tick == 3, ts.packer == nil, "violation of boundedness: the work of tick %d", tick)
		set(count+tick, 2*count) // the tree changes meanwhile
	}
	runtime.GC()
	for _, original := range originals[1:] {
		require.Nil(t, original.Value(), "violation of boundedness: a timer has not moved")
	}

	ts.AbortProposals()
	for i := range count {
		require.Equal(t, fmt.Sprint(i), ts.root.findEarliest(unbatchedTimers).Key)
		require.Same(t, ts.root.find(fmt.Sprint(i)), (*ts.unbatched["eve"])[0])
		set(i, 0)
	}
}

func TestBlockKeepsNoKeyOfAReplacedTimer(t *testing.T) {
	ts := NewTimers(Config{}, nil, nil, nil)
	ts.set(0, 0, "eve", false, wire.Timer{Key: "k", TTLMillis: 1})
	ts.Defragment()
	require.NoError(t, ts.tickWithoutState())
	packed := ts.root.find("k")
	require.True(t, ts.addToBatch(batchOwner{}, 1, packed))
	ts.batches[0].proposal = 1
	ts.set(0, 0, "eve", false, wire.Timer{Key: "k"})
	ts.NoteExecuted(1)
	require.Empty(t, packed.Key, "violation of boundedness")
}

func TestSparseBlocksOfTimersAreFreed(t *testing.T) {
	const count = 4 * timersPerBlock
	ts := NewTimers(Config{}, nil, nil, nil)
	set := func(i int, ttlMillis uint64) {
		ts.set(0, 0, "eve", false, wire.Timer{Key: fmt.Sprintf("%04d", i), TTLMillis: ttlMillis})
	}
	for i := range count {
		set(i, 1)
	}
	ts.Defragment()
	require.NoError(t, ts.tickWithoutState())
	survivor := weak.Make(ts.root.find("0000"))
	for i := range count {
		if i%timersPerBlock != 0 {
			set(i, 2)
		}
	}
	require.NoError(t, ts.tickWithoutState())
	runtime.GC()
	require.Nil(t, survivor.Value(), "violation of boundedness: one timer keeps its block")
	packed := ts.root.find("0000")
	require.NoError(t, ts.tickWithoutState())
	require.Same(t, packed, ts.root.find("0000"), "the timers move in each tick")
}

func TestBatchKeepsNoBlock(t *testing.T) {
	ts := NewTimers(Config{}, nil, nil, nil)
	for _, key := range []string{"a", "b"} {
		ts.set(0, 0, "eve", false, wire.Timer{Key: key, TTLMillis: 1})
	}
	ts.Defragment()
	ts.continuePacking()
	inBlock := weak.Make(ts.root.find("a"))
	require.True(t, ts.addToBatch(batchOwner{}, 1, ts.root.find("b")))
	require.Same(t, ts.root.find("b"), ts.batches[0].timers[0])
	ts.Defragment()
	ts.continuePacking()
	runtime.GC()
	require.Nil(t, inBlock.Value(), "violation of boundedness: the old block stays")
	require.Equal(t, "b", ts.batches[0].timers[0].Key)
}

func TestTimersThatArriveDuringADefragmentationCount(t *testing.T) {
	ts := NewTimers(Config{}, nil, nil, nil)
	setAll := func(ttlMillis uint64) {
		for i := range timersPerBlock {
			ts.set(0, 0, "eve", false, wire.Timer{Key: fmt.Sprint(i), TTLMillis: ttlMillis})
		}
	}
	ts.Defragment()
	setAll(1)
	ts.continuePacking()
	setAll(2)
	require.True(t, ts.blocks.IsSparse(), "violation of boundedness")
}

func TestRefusedBatchesDoNotRepeatADefragmentation(t *testing.T) {
	ts := NewTimers(Config{}, nil, nil, nil)
	for i := range timersPerBlock {
		ts.set(0, 0, "eve", false, wire.Timer{Key: fmt.Sprint(i), TTLMillis: 1})
	}
	ts.Defragment()
	ts.continuePacking()
	for range timersPerBlock {
		require.True(t, ts.addToBatch(batchOwner{}, 1, ts.root.find("0")))
		ts.AbortProposals()
	}
	require.False(t, ts.blocks.IsSparse())
}
