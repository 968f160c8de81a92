package longtest

import (
	"runtime/debug"
	"slices"
	"testing"
)

// Slow is Only for a test that takes about a second of processor time, or waits for several. It also runs under the
// race detector, which the longer tests are too slow for.
func Slow(t testing.TB) {
	t.Helper()
	build, _ := debug.ReadBuildInfo()
	if build == nil || !slices.Contains(build.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		Only(t, "takes seconds")
	}
}
