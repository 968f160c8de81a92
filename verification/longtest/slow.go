package longtest

import (
	"os"
	"testing"
)

// Slow is Only for a test that takes about a second of processor time, or waits for several. SLOW=1 also runs it, in
// its quick size. That is for the race detector, for which the other long tests are too slow.
func Slow(t testing.TB) {
	t.Helper()
	if os.Getenv("SLOW") == "" {
		Only(t, "takes seconds")
	}
}
