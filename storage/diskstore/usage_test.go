package diskstore

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The event loop calls Usage, and a user can make the store create many files.
func TestUsageIsMeasuredInTheBackground(t *testing.T) {
	b := testStore(t, 1)
	require.Positive(t, b.Usage().DiskBytes)
	sizes := make(chan uint64)
	defer close(sizes)
	b.usage.measureDisk = func() (uint64, error) { return <-sizes, nil }
	b.usage.measuredAt = time.Now().Add(-usageMaxAge)
	requireReturn(t, "Usage waits for the measurement", func() { b.Usage() })
	sizes <- 7
	require.Eventually(t, func() bool { return b.Usage().DiskBytes == 7 }, time.Minute, time.Millisecond)
}

// requireReturn fails the test if f hangs.
func requireReturn(t *testing.T, message string, f func()) {
	t.Helper()
	returned := make(chan struct{})
	go func() { f(); close(returned) }()
	select {
	case <-returned:
	case <-time.After(30 * time.Second):
		t.Fatal("violation of progress:", message)
	}
}
