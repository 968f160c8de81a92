package daemon

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/epaxos/epaxos/internal/config"
)

// LimitMemory makes Go collect garbage more often if the process comes close to the limit. By default, we use three
// quarters of the available memory. For the collector, GOMEMLIMIT takes precedence. It returns the limit.
func LimitMemory(limit config.Bytes, lookupEnv func(string) (string, bool)) config.Bytes {
	if limit == 0 {
		limit = config.Bytes(smallestLimit(memlimit.FromSystem, memlimit.FromCgroup) / 4 * 3)
	}
	if value, _ := lookupEnv("GOMEMLIMIT"); value == "" && limit > 0 {
		keepAdjustingGCLimit(int64(limit))
	}
	return limit
}

// keepAdjustingGCLimit sets the limit of the collector now and after each collection, until somebody else changes it.
func keepAdjustingGCLimit(limit int64) {
	current := gcMemoryLimit(limit, liveHeapBytes(), unusedHeapBytes())
	debug.SetMemoryLimit(current)
	// The object has a pointer, so that Go does not allocate it together with others that stay alive.
	runtime.AddCleanup(new(*byte), func(struct{}) {
		if debug.SetMemoryLimit(-1) == current {
			keepAdjustingGCLimit(limit)
		}
	}, struct{}{})
}

// liveHeapBytes returns the size of the objects that have survived the last collection.
func liveHeapBytes() int64 { return readMetric("/gc/heap/live:bytes") }

// unusedHeapBytes returns the free space in the pages that hold objects.
func unusedHeapBytes() int64 { return readMetric("/memory/classes/heap/unused:bytes") }

func readMetric(name string) int64 {
	samples := []metrics.Sample{{Name: name}}
	metrics.Read(samples)
	return int64(samples[0].Value.Uint64())
}

// gcMemoryLimit returns the limit of the collector. If there would be little room for garbage, it gives up the
// reserve, and then exceeds the limit by up to a sixth. Otherwise, collections would follow each other without a gap.
// The replica would fall behind, and its backlog would take more memory than the garbage.
// New objects may not fit into unusedBytes, so it also gives up as much of the reserve for these.
func gcMemoryLimit(limit, liveBytes, unusedBytes int64) int64 {
	needed := liveBytes + liveBytes/2
	return max(limit-min(limit/4, nonGoMemoryBytes), min(needed+unusedBytes, limit), min(needed, limit+limit/6))
}

// smallestLimit returns the smallest limit in bytes that a provider knows, or 0 if none does. A control group may
// allow more memory than the machine has.
func smallestLimit(providers ...memlimit.Provider) (smallest uint64) {
	for _, provider := range providers {
		if limit, err := provider(); err == nil && (smallest == 0 || limit < smallest) {
			smallest = limit
		}
	}
	return smallest
}
