// Package replica implements a replica without goroutines, sockets or clocks. A Node connects the protocol (epaxos),
// the execution order and the state machine (execution) and the disk (storage). In production, a single goroutine
// runs it. The simulator runs many nodes in one thread, using virtual time. Config.Stopwatch, which limits the length
// of turns, is the only time that is not an argument. This package is not a stable API.
//
// # A turn
//
// The caller must work in turns. A turn consists of any number of inputs, one Save and one Execute:
//
//	node.Propose(…); node.Deliver(…); node.Tick(…)  // only change memory
//	messages, err := node.Save(now)                 // writes the records of the turn with one sync
//	send(messages)                                  // only now, because they rely on the records
//	answers, err := node.Execute(now)               // applies committed commands
//	respond(answers)
//
// All inputs that arrive during a sync share the next one. If Save or Execute returns an error, the replica must
// stop. Its memory may differ from its disk, so it could break a promise after a crash.
//
// # The life of a write
//
//  1. Propose passes the request to the core. The core chooses an instance, determines its
//     dependencies, and creates a record and a PreAccept message for each voter.
//  2. Save writes the record, and then returns the messages.
//  3. Deliver passes the replies to the core. If a fast quorum has confirmed the dependencies, the
//     command is committed. Otherwise, a second round trip with Accept messages is required.
//  4. Save writes the decision, and then returns the Commit messages.
//  5. Execute passes the decision to the graph. As soon as all dependencies are known, the command
//     is applied and an Answer is returned, which can now be sent to the client.
//  6. A later Save writes the changed keys, together with a mark that the command was executed. If
//     the replica crashes before this, the replay executes the command again.
//
// # An incoming PreAccept
//
//  1. Deliver passes the message to the core. The core adds the interfering commands that it has
//     seen to the dependencies, and creates a record of its vote and a PreAcceptReply.
//  2. Save writes the record, and then returns the reply.
//  3. When the Commit message arrives, Execute also applies the command here. Only the command
//     leader returns an Answer. There is no need to sync the decision, because the command leader
//     or a quorum has already saved it.
//
// # Files
//
//	node.go        Node and its inputs: Propose, Deliver and Tick
//	save.go        Save: records, applied state and executed marks become log groups
//	execute.go     Execute: decisions become answers
//	start.go       New, and the replay after a restart
//	admit.go       limits on what a user may propose
//	deferred.go    requests that need a larger budget
//	pressure.go    why voters are under pressure
//	read.go        reads that are not commands
//	watch.go       watches
//	compact.go     truncation of the log
//	tombstones.go  collection of the tombstones of deleted keys
//	compare.go     comparison of the voters' states
//	peers.go       what this replica knows about each peer
//	probation.go   hellos, and the detection of lost data
//	epoch*.go      membership changes, renewals, and messages of the previous and the next epoch
//	transfer*.go   transfer of the state to a new or outdated member
//	force.go       continuing alone after the quorum was lost for good
//	status.go      the state of the replica for operators
//
// The packages sessions, snapshots and ttl end silent sessions, keep earlier states for reads, and expire keys.
//
// # Probation
//
// A replica starts on probation, which means that it does not vote. Probation ends when n-f replicas, including
// itself, have exchanged hellos, provided that none of them has seen records that are now missing. Otherwise, a
// replica whose disk was erased or restored from an old copy would break promises that it no longer remembers (rule
// S8).
package replica
