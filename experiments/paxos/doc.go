// Package paxos implements the protocols that are compared with EPaxos* in the experiments: Basic Paxos, Multi-Paxos,
// Flexible Paxos and Fast Paxos. They are not meant to be used in production.
//
// To make the comparison fair, these protocols have the usual optimizations: the requests of a turn are batched,
// messages are sent to all replicas in parallel, and only votes and promises are saved. They also retransmit, elect
// leaders, catch up after a restart, and execute each request only once even if it was decided twice.
//
// # Protocols
//
// All four decide a log of slots, which is executed in order by every replica.
//
//   - Basic: there is no leader ("Paxos Made Simple", section 2). A replica with waiting requests proposes them
//     all for the first slot that it does not know to be decided, and runs both phases there. If it finds an
//     accepted value, it completes that one first. If it sees a higher ballot, it waits for a random time.
//     Replicas that write at the same time compete with each other.
//   - Multi: a leader runs phase 1 once for all slots. Other replicas forward their requests to the leader, which
//     sends them the decisions. If the leader is suspected, the next live replica in LeaderOrder replaces it.
//   - Flexible: like Multi, but phase-2 quorums are smaller than a majority, and phase-1 quorums are large enough to
//     intersect each of them (Howard, Malkhi, Spiegelman, OPODIS 2016).
//   - Fast: every replica sends its requests to all other replicas. They vote for a request in their next free slot
//     of the fast round, and send the vote to everyone. ⌈3n/4⌉ equal votes decide. If the votes differ, the
//     coordinator uses them as the promises for its classic round (coordinated recovery; Lamport, "Fast Paxos",
//     Distributed Computing 2006). It proposes the value that may have been decided. If there is none, it proposes
//     all values that have votes. A command that still lost its slot gets votes in a later one.
//
// # Reads
//
// Multi and Flexible serve linearizable reads like Raft: with a read index from the leader, who has a quorum confirm
// its ballot or, with Timing.Lease, holds a lease. In Basic and Fast, no replica knows all decisions, so a read is a
// command without effect.
//
// # Running in a node
//
// A Core has its own types. Adapter adapts it to package replica, where it is used instead of epaxos.Replica. The
// store, transport, executor and clients are the same, and it is possible to crash and restart replicas
// (decision "Other protocols on the same replica").
//
// # Not implemented
//
// There is no log compaction, and there are no snapshots or membership changes. They are not needed, because an
// experiment ends early enough, and none of them would reduce the latency of commands.
package paxos
