// Package panics contains the panics of an application's code.
package panics

import (
	"fmt"
	"path"
	"runtime"
	"strings"
)

// ErrorFromRecovered describes a recovered value, and where the panic began. The deferred function that has recovered
// must call it. The text is for people: it differs between programs.
func ErrorFromRecovered(recovered any) error {
	var callers [64]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(0, callers[:])])
	place, follows := "", false
	for frame, more := frames.Next(); more; frame, more = frames.Next() {
		switch {
		case frame.Function == "runtime.gopanic": // the last of these is the first panic
			follows = true
		case follows && !strings.HasPrefix(frame.Function, "runtime.") && !strings.HasPrefix(frame.Function, "internal/"):
			place, follows = fmt.Sprintf(" at %s:%d", path.Base(frame.File), frame.Line), false
		}
	}
	return fmt.Errorf("panic%s: %v", place, recovered)
}

// Catch calls f, and returns its panic as an error.
func Catch[T any](f func() (T, error)) (result T, err error) {
	defer func() {
		if r := recover(); r != nil {
			err = ErrorFromRecovered(r)
		}
	}()
	return f()
}

// CallOrFallback returns the result of f, or fallback if it panics.
func CallOrFallback[T any](fallback T, f func() T) (result T) {
	defer func() {
		if recover() != nil {
			result = fallback
		}
	}()
	return f()
}
