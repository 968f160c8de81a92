// Package loopback runs a complete cluster in this process: real replicas with their own certificates, directories
// and QUIC sockets on loopback, and a client for each of them. We can connect the sockets directly or use the network
// emulator of experiments/wan. The replicas run the same code as `epaxos serve`, with temporary directories.
// Package servertest uses the same Network for its regions.
package loopback
