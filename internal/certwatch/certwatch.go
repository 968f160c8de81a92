// Package certwatch warns about certificates while a client runs. Its connections outlive a certificate, so nothing
// would fail before the next restart of a replica.
package certwatch

import (
	"slices"
	"time"
)

// CheckInterval is the time between two checks. Only tests change it.
var CheckInterval = 10 * time.Second

// Check reads certificates again. It returns when the first of them expires, and what an operator should fix.
type Check func() (expiry time.Time, warnings []string)

// WarnUntilDone repeats a check until done is closed, and calls warn for each warning that the previous check did not
// return. The caller has already reported those in known.
func WarnUntilDone(done <-chan struct{}, check Check, known []string, warn func(string)) {
	for {
		select {
		case <-done:
			return
		case <-time.After(CheckInterval):
		}
		_, warnings := check()
		for _, warning := range warnings {
			if !slices.Contains(known, warning) {
				warn(warning)
			}
		}
		known = warnings
	}
}

// Combine returns a check of all certificates of several checks. There must be at least one.
func Combine(checks ...Check) Check {
	return func() (first time.Time, all []string) {
		for i, check := range checks {
			expiry, warnings := check()
			all = append(all, warnings...)
			if i == 0 || expiry.Before(first) {
				first = expiry
			}
		}
		return first, all
	}
}
