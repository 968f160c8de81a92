package daemon

import (
	"runtime"
	"runtime/debug"
	"testing"

	"github.com/epaxos/epaxos/verification/poll"
)

func TestCollectorGetsTheReserveIfTheHeapIsNearlyFull(t *testing.T) {
	const limit, withReserve = 128 << 20, 96 << 20
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	awaitLimit := func(what string, want int64) {
		poll.Until(t, what, func() (int64, bool) {
			runtime.GC()
			got := debug.SetMemoryLimit(-1)
			return got, got == want
		})
	}
	LimitMemory(limit, func(string) (string, bool) { return "", false })
	awaitLimit("a limit that leaves the reserve", withReserve)
	live := make([]byte, 110<<20)
	awaitLimit("the largest limit", limit+limit/6)
	runtime.KeepAlive(live)
	awaitLimit("the reserve again", withReserve)
}

func TestUnusedPagesOnlyTakeTheReserve(t *testing.T) {
	for unused, want := range map[int64]int64{0: 192, 40: 220, 150: 256} {
		if got := gcMemoryLimit(256<<20, 120<<20, unused<<20) >> 20; got != want {
			t.Errorf("with %d MiB unused, the limit is %d MiB, want %d", unused, got, want)
		}
	}
}
