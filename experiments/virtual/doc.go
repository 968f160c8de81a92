// Package virtual runs a point of an experiment in virtual time.
//
// Every protocol runs in replica.Node with the settings of a server, so sessions, reads, homes and the state machine
// are the code that we ship. The network is emulated with the round trips of a profile, disks with a constant time for
// each sync, and processors with a constant time for each message. A run uses a single goroutine and depends only on
// its Point, so it gives the same numbers on every machine.
//
// Replicas work in turns, like a server: they read the waiting inputs, step the node, save, send, execute and
// respond. New inputs wait for the next turn.
package virtual
