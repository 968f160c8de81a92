// Package wan emulates a wide-area network on a single machine. It provides packet connections that delay, lose and
// duplicate datagrams, and limit their bandwidth.
//
// An Emulator has a Profile, which is a table of sites and round trips, and a site for each address. Use Listen to open
// a UDP socket at a site, and Register for the address of a socket in another process. Each datagram is delayed by half
// of the round trip between the two sites. We do this in user space and below QUIC, so the delays also affect
// handshakes, acknowledgements and congestion control. Datagrams to unknown addresses are not delayed.
//
// Without jitter, datagrams between two sites arrive in order. Loss, duplication and jitter use random generators
// that depend on the seed, one for each direction between two sites. To get a reproducible result, there must be only
// one sender per direction.
//
// With the emulator, QUIC is unable to use segmentation offload and batched reads, which doubles the CPU time per byte.
// So it only shows the throughput that a link allows, and not that of a processor.
//
// A Router sends IP packets through the same links. It connects unmodified programs, including those that use TCP, but
// needs Linux and the permission to create network namespaces.
package wan
