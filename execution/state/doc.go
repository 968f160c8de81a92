// Package state executes commands on the replicated state of one replica. It is not a stable API.
//
// Besides the keys of the state machine, a State contains sessions, leases, timers, tombstones and the rights of users.
// The records of a session make a request take effect only once, even if several replicas propose copies of it.
//
// Most reads are not commands. To serve one, wait until graph.Graph.ConflictsExecuted returns true, and then call
// State.Run or Query. If a read is a command, only the replica that proposed it executes it.
//
// # Invariants
//
//   - A request only accesses keys in the footprint of its command. Otherwise it fails, and is undone.
//   - Reads see all earlier writes, whether they are saved or not.
//
// This package does not use clocks, goroutines, locks or I/O. It reads the store through storage.Reader, and the caller
// must save the writes.
package state
