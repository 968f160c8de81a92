// Package watch remembers the changes of the last executed commands, and finds the ones that a client has not
// received yet (section H of docs/internals/protocol).
//
// To watch a range of keys, a client polls again and again, using any replica. Its token is the set of instances whose
// changes it has received. Interfering commands are executed in the same order by all replicas, other commands in any
// order. Thus, if a replica returns the changes that are missing in the set, in the order of its recent changes, the
// client sees the changes of each key in the correct order, even if it switches between replicas.
//
//	watches.NoteExecuted(replica, slot, changes)  // for each instance, in execution order
//	watches.Open(watch.Poll{...})                 // for each request of a client
//	responses, err := watches.Serve(state, b)     // after executing commands
//
// This package does not use I/O, goroutines, or a clock other than the stopwatch of the budget b. It is not safe for
// concurrent use.
package watch
