package process

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// newControlGroups creates count control groups below parent, and returns their directories. Linux kills a process in
// one of them that needs more than limitMiB, including the page cache, mapped files and the memory of the kernel.
// The processes must end before the cleanups that this function registers.
func newControlGroups(t *testing.T, parent string, count, limitMiB int) (dirs []string) {
	for i := range count {
		dir := filepath.Join(parent, fmt.Sprintf("epaxos-%d-%d", os.Getpid(), i))
		require.NoError(t, os.Mkdir(dir, 0o755))
		t.Cleanup(func() { assert.NoError(t, os.Remove(dir)) })
		limitFile := "memory.max"
		if _, err := os.Stat(filepath.Join(dir, limitFile)); err != nil {
			limitFile = "memory.limit_in_bytes" // version 1
		}
		require.NoError(t, os.WriteFile(filepath.Join(dir, limitFile), fmt.Append(nil, limitMiB<<20), 0o600))
		dirs = append(dirs, dir)
	}
	return dirs
}
