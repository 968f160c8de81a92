package daemon

import (
	"bytes"
	"math"
	"os"
	"runtime/debug"
	"strconv"

	"github.com/epaxos/epaxos/internal/config"
)

// mappedBytes is the part of the limit that we leave for what Go does not count: the program and the files that Badger
// is writing.
const mappedBytes = 64 << 20

// LimitMemory makes Go collect garbage more often if the process comes close to the limit. By default, we use three
// quarters of the available memory. For the collector, GOMEMLIMIT takes precedence. It returns the limit.
func LimitMemory(limit config.Bytes, lookupEnv func(string) (string, bool)) config.Bytes {
	if limit == 0 {
		limit = config.Bytes(machineMemory(os.ReadFile) / 4 * 3)
	}
	if value, _ := lookupEnv("GOMEMLIMIT"); value == "" && limit > 0 {
		debug.SetMemoryLimit(int64(limit - min(limit/4, mappedBytes)))
	}
	return limit
}

// machineMemory returns the memory in bytes that this process can use on Linux. This is the memory of the machine or
// of its control group, whichever is less. If it is unknown, 0 is returned.
func machineMemory(read func(name string) ([]byte, error)) int64 {
	least := int64(math.MaxInt64)
	if content, err := read("/proc/meminfo"); err == nil {
		if total := memTotal(content); total > 0 {
			least = min(least, total)
		}
	}
	for _, name := range []string{
		"/sys/fs/cgroup/memory.max",                   // version 2
		"/sys/fs/cgroup/memory/memory.limit_in_bytes", // version 1
	} {
		content, err := read(name)
		if err != nil {
			continue
		}
		// Without a limit, the file contains "max" or a huge number.
		if limit, err := strconv.ParseInt(string(bytes.TrimSpace(content)), 10, 64); err == nil && limit > 0 {
			least = min(least, limit)
		}
	}
	if least == math.MaxInt64 {
		return 0
	}
	return least
}

// memTotal parses the line "MemTotal:  16384 kB" and returns bytes, or 0.
func memTotal(meminfo []byte) int64 {
	for line := range bytes.Lines(meminfo) {
		fields := bytes.Fields(line)
		if len(fields) == 3 && string(fields[0]) == "MemTotal:" && string(fields[2]) == "kB" {
			kib, err := strconv.ParseInt(string(fields[1]), 10, 64)
			if err != nil || kib > math.MaxInt64>>10 {
				return 0
			}
			return kib << 10
		}
	}
	return 0
}
