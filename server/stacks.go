package server

import (
	"bytes"
	"fmt"
	"reflect"
	"runtime"
	"slices"
)

// Finds the stack of a goroutine that hangs, so that the log can show an operator where it is.

// stacksIn returns the stacks of the goroutines that are within a function, such as (*loop).run.
func stacksIn(function any) string {
	const allBytesMax, bytesMax = 16 << 20, 16 << 10
	frame := runtime.FuncForPC(reflect.ValueOf(function).Pointer()).Name() + "("
	all := make([]byte, allBytesMax)
	stacks := slices.DeleteFunc(bytes.Split(all[:runtime.Stack(all, true)], []byte("\n\n")), func(stack []byte) bool {
		return !bytes.Contains(stack, []byte(frame))
	})
	return fmt.Sprintf("%.*s", bytesMax, bytes.Join(stacks, []byte("\n\n")))
}
