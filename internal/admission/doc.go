// Package admission decides whose request a replica starts next (rule U8 of docs/internals/protocol). It has three
// parts:
//
//   - Cost estimates a request once, in units of 10 µs of a replica.
//   - Queue lets users take turns, and limits what each has in flight.
//   - Allowance limits what a restricted user may spend while a voter is under pressure.
//
// A user pays the estimate when a request starts, and later the time that the replica measures for it. So a wrong
// estimate corrects itself, and needs no special case. All restricted users have the same allowance. When it falls, the
// heaviest ones notice first, and nobody needs to find the culprit.
//
// The package has no goroutine and reads no clock. Its types are not safe for concurrent use.
package admission
