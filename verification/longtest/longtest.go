// Package longtest skips slow tests by default, so that "go test ./..." is quick. They are always run in CI.
package longtest

import (
	"os"
	"testing"
)

// Only skips a test unless the environment variable LONG is set. The argument explains why the test takes so long.
func Only(t testing.TB, what string) {
	t.Helper()
	if os.Getenv("LONG") == "" {
		t.Skip(what + ": run it with LONG=1, or make long")
	}
}

// Pick returns long if the environment variable LONG is set, and quick otherwise. It selects the size of a test.
func Pick[T any](quick, long T) T {
	if os.Getenv("LONG") == "" {
		return quick
	}
	return long
}
