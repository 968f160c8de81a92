package server

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/config"
	"github.com/epaxos/epaxos/internal/share"
)

func TestMemoryLimitsAddUp(t *testing.T) {
	for memory := int64(256 << 20); memory <= 1<<40; memory += memory / 7 {
		for _, c := range []Config{{}, {ExpiryBytes: math.MaxInt, RecentBytes: math.MaxInt}} {
			c.MemoryBytes = memory
			require.Less(t, int64(c.memoryLimits().sum()), heapPressureThreshold(memory), "with %d MiB", memory>>20)
		}
	}
}

func TestLargestRequestFits(t *testing.T) {
	const largest = PayloadBytesMax + FootprintBytesMax + config.RequestKeysMax*accessOverheadBytes
	requests := func(memory int64) *share.Pool {
		return share.NewPool((&Config{MemoryBytes: memory}).memoryLimits().requestBytes)
	}
	require.Greater(t, requests(1<<20).Room("alone", false), largest)
	shared := requests(512 << 20)
	shared.Add("greedy", shared.Room("greedy", false))
	require.Greater(t, shared.Room("modest", false), largest)
}
