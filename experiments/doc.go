// Package experiments is used to compare EPaxos* with other protocols of the Paxos family. We can run them in virtual
// time or, with a Runner such as the one in experiments/live, on real replicas.
//
// In virtual time, we use the real protocol code: epaxos.Replica with deps.Index and graph.Graph, or a core of
// package paxos. The state machine and the encodings are real as well. We emulate the network with the round trips of
// a profile, disks with a constant time for each sync, and processors with a constant time for each message. A run
// uses a single goroutine and only depends on its Point, so the same Point leads to the same numbers on every
// machine.
//
// Replicas work in turns, like a server: they read the waiting inputs, step the core, save, send, execute and
// respond. New inputs have to wait for the next turn.
package experiments
