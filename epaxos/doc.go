// Package epaxos implements EPaxos*, the corrected version of Egalitarian Paxos (Ryabinin, Gotsman, Sutra, "Making
// Democracy Work", OPODIS 2025), as a deterministic state machine.
//
// Only the types that the packages clients, server and execution use are a stable API, such as ReplicaID and Footprint.
//
// # The loop
//
// A Replica receives inputs and returns what the caller must do. It doesn't perform I/O, read a clock, start goroutines
// or iterate over maps. Thus, the same inputs always lead to the same outputs, byte for byte.
//
//	replica.Propose(now, proposal, request, footprint) // a client's request
//	replica.Step(now, envelope)                        // a message from another replica
//	replica.Tick(now)                                  // time has passed
//	ready := replica.Ready()
//	save(ready.Records)                                // one group, synced if ready.MustSync
//	send(ready.Messages)                               // only after the save
//	executor.Learn(ready.Learned)
//	executor.Commit(ready.Committed)                   // report executed instances with NoteExecuted
//
// The caller must always save before it sends, because quorums rely on votes that survive a crash. To restart a
// replica, use Restore to replay the records, and then call Restored.
//
// # How it works
//
// Each replica is the command leader of the instances in its own column. To propose a command, the leader sends a
// PreAccept with the interfering instances that it has seen, the initial dependencies. The voters add the ones that
// they have seen and return the result (PreAcceptReply). If a fast quorum returns exactly the initial dependencies, the
// instance is committed after one round trip. This is the fast path. Otherwise, a slow quorum must accept the union of
// all reported dependencies. This is the slow path.
//
// If the leader crashes, any voter can recover the instance, using a higher ballot. The voter first collects the state
// of the instance from a quorum (Recover), and then checks whether the initial proposal may have been committed
// (Validate). It may have to wait until other instances are decided. Finally, it proposes either the command
// or a no-op.
//
// There is a file for each phase, which contains both the sender and the receiver: preaccept.go, accept.go,
// commit.go, recovery.go and validate.go. sure.go, open_vote.go, ready_early.go and reserved_slots.go shorten the
// fast path. contention.go, home.go and forward.go avoid the slow one, and anchor_choice.go, distances.go and links.go
// decide who is best placed for that. The other main files are propose.go (admission),
// liveness.go (retries and recovery), fetch.go (missed decisions), gossip.go (progress of the voters), watermark.go
// (garbage collection), read.go (reads without an instance), restore.go (restarts), epoch.go (the end of an epoch) and
// limits.go. The messages in transfer.go and clock.go are for package replica.
//
// # Invariants
//
//  1. Agreement: replicas never commit different commands or dependencies for the same instance.
//  2. Visibility: if two committed commands interfere and neither is a no-op, at least one of them
//     is in the dependencies of the other, unless every replica had executed one of them before the
//     other was committed.
//  3. Promise: a promise never decreases and is never below the accepted ballot, also after a crash.
//  4. Durability: a replica saves each vote before it sends it.
//
// # Differences from the papers
//
//   - From EPaxos (SOSP 2013): Each instance has two ballots, because a single one for promises and
//     votes allows two values to be chosen (Sutra 2019). There are no sequence numbers. There is no
//     TryPreAccept, which can cause deadlocks. The fast path compares each reply with the initial
//     dependencies and not with the other replies.
//   - Dependencies are not sets, but a vector that includes all interfering instances up to a slot.
//     If we stored only the latest instance of each replica, the order of the earlier ones would be
//     lost when that instance becomes a no-op.
//   - From EPaxos*: Replicas accept a commit whatever they have promised. A replica that knows the
//     decision responds with it to any message. Any reported commit ends a recovery.
//   - Also from EPaxos*: One rule says when a recovery may give up a command: if too many voters can
//     never have voted for it. It needs no Waiting messages, and a commit with enough votes needs no
//     sync. One voter may be the anchor, whose commands most others commit by themselves.
//   - Clients receive a result after execution. The papers respond after the commit, which is not
//     linearizable without sequence numbers.
//
// # What other packages do
//
// This package does not determine the execution order (see package execution), and it does not deal with encoding,
// timers, connections, storage, or the transition between epochs. A Replica belongs to a single epoch.
package epaxos
