package process

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// newControlGroups creates count control groups below parent, and returns their directories. The processes must end
// before the cleanups that this function registers.
func newControlGroups(t *testing.T, parent string, count int) (dirs []string) {
	for i := range count {
		dir := filepath.Join(parent, fmt.Sprintf("epaxos-%d-%d", os.Getpid(), i))
		require.NoError(t, os.Mkdir(dir, 0o755))
		t.Cleanup(func() { assert.NoError(t, os.Remove(dir)) })
		dirs = append(dirs, dir)
	}
	return dirs
}

// limitMemory makes Linux kill a process in a control group that needs more than limitMiB, including the page cache,
// mapped files and the memory of the kernel.
func limitMemory(t *testing.T, group string, limitMiB int) {
	if hasSetting(group, "memory.max") {
		writeSetting(t, group, "memory.max", limitMiB<<20)
	} else { // version 1
		writeSetting(t, group, "memory.limit_in_bytes", limitMiB<<20)
	}
}

// limitCores limits the processor time of a control group. The period is short, so that no turn waits long for the next.
func limitCores(t *testing.T, group string, cores float64) {
	const periodMicros = 10_000
	if quota := int(cores * periodMicros); hasSetting(group, "cpu.max") {
		writeSetting(t, group, "cpu.max", quota, periodMicros)
	} else { // version 1
		writeSetting(t, group, "cpu.cfs_period_us", periodMicros)
		writeSetting(t, group, "cpu.cfs_quota_us", quota)
	}
}

// limitReads limits the reads per second of a control group from a disk, which is given as MAJOR:MINOR.
func limitReads(t *testing.T, group, disk string, perSecond int) {
	if hasSetting(group, "io.max") {
		writeSetting(t, group, "io.max", disk, fmt.Sprint("riops=", perSecond))
	} else { // version 1
		writeSetting(t, group, "blkio.throttle.read_iops_device", disk, perSecond)
	}
}

func hasSetting(group, name string) bool {
	_, err := os.Stat(filepath.Join(group, name))
	return err == nil
}

func writeSetting(t *testing.T, group, name string, values ...any) {
	require.NoError(t, os.WriteFile(filepath.Join(group, name), fmt.Appendln(nil, values...), 0o600))
}
