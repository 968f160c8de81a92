package diskstore

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The event loop calls Usage, and a user can make the store create many files.
func TestUsageIsMeasuredInTheBackground(t *testing.T) {
	b := testStore(t, 1)
	before := b.Usage().DiskBytes
	require.Positive(t, before)
	must(t, os.WriteFile(filepath.Join(b.opts.Dir, "extra"), make([]byte, 1<<20), 0o600))
	b.usage.measuredAt = time.Now().Add(-usageMaxAge)
	require.Equal(t, before, b.Usage().DiskBytes, "Usage has waited for the measurement")
	require.Eventually(t, func() bool { return b.Usage().DiskBytes > before }, time.Minute, time.Millisecond)
}
