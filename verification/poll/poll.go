// Package poll lets a test wait for a condition that no channel signals.
package poll

import (
	"testing"
	"time"
)

const (
	interval       = 10 * time.Millisecond
	defaultTimeout = 2 * time.Minute // long enough for an overloaded machine
)

// Until calls check until it returns true, and returns the state of that call. After two minutes, it ends the test
// and reports what it has waited for and the last state. It must run on the goroutine of the test.
func Until[T any](t testing.TB, what string, check func() (state T, done bool)) T {
	t.Helper()
	return Within(t, defaultTimeout, what, check)
}

// Within is like Until, with another timeout.
func Within[T any](t testing.TB, timeout time.Duration, what string, check func() (state T, done bool)) T {
	t.Helper()
	for deadline := time.Now().Add(timeout); ; time.Sleep(interval) {
		state, done := check()
		if done {
			return state
		}
		if time.Now().After(deadline) {
			t.Fatalf("violation of progress: waited %v for %s; last state: %+v", timeout, what, state)
		}
	}
}
