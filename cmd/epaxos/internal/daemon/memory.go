package daemon

import (
	"runtime/debug"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/epaxos/epaxos/internal/config"
)

// mappedReserveBytes is the part of the limit that we leave for what Go does not count: the program and the files that
// Badger is writing.
const mappedReserveBytes = 64 << 20

// LimitMemory makes Go collect garbage more often if the process comes close to the limit. By default, we use three
// quarters of the available memory. For the collector, GOMEMLIMIT takes precedence. It returns the limit.
func LimitMemory(limit config.Bytes, lookupEnv func(string) (string, bool)) config.Bytes {
	if limit == 0 {
		limit = config.Bytes(smallestLimit(memlimit.FromSystem, memlimit.FromCgroup) / 4 * 3)
	}
	if value, _ := lookupEnv("GOMEMLIMIT"); value == "" && limit > 0 {
		debug.SetMemoryLimit(int64(limit - min(limit/4, mappedReserveBytes)))
	}
	return limit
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
