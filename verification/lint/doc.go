// Package lint checks the rules of this module for which golangci-lint has no linter: the pure packages use no I/O,
// clock, goroutine or map order; production code clears the buffers that it reuses; the header of an if has no effect;
// no line assigns more than two values; code only cites existing rules of docs/internals/protocol; and public packages
// only expose stable types. Each finding contains the file, the line, the rule, and what to do instead.
//
//	LONG=1 go test ./verification/lint
//
// If a rule is wrong, change it in the commit that needs the change, and explain why.
package lint
