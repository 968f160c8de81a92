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
//	messages, err := node.Save(now)                 // passes the new records to Config.StartWrite
//	send(messages)                                  // those that do not rely on these records
//	answers, err := node.Execute(now)               // applies committed commands, and serves reads
//	respond(answers)
//
// When the write has returned, the next turn begins with:
//
//	messages, err := node.Saved(now)
//	send(messages)                                  // only now, because they rely on the records
//
// While Saving is true, the caller must not tick, flush or exchange hellos. All inputs that arrive during a sync share
// the next one. If Save, Saved or Execute returns an error, the replica must stop. Its memory may differ from its disk,
// so it could break a promise after a crash.
//
// # The life of a write
//
//  1. Propose passes the request to the core. The core chooses an instance, determines its
//     dependencies, and creates a record and a PreAccept message for each voter.
//  2. Save begins to write the record, and returns the PreAccepts (rule S9).
//  3. Deliver passes the replies to the core. If a fast quorum has confirmed the dependencies, the
//     command is committed. Otherwise, a second round trip with Accept messages is required.
//  4. Save begins to write the decision, and Saved returns the Commit messages.
//  5. Execute passes the decision to the graph. As soon as all dependencies are known, the command
//     is applied and an Answer is returned, which can now be sent to the client.
//  6. A later Save writes the changed keys, together with a mark that the command was executed. If
//     the replica crashes before this, the replay executes the command again.
//
// # An incoming PreAccept
//
//  1. Deliver passes the message to the core. The core adds the interfering commands that it has
//     seen to the dependencies, and creates a record of its vote and a PreAcceptReply.
//  2. Save begins to write the record, and Saved returns the reply.
//  3. When the Commit message arrives, Execute also applies the command here. Only the command
//     leader returns an Answer. There is no need to sync the decision, because the command leader
//     or a quorum has already saved it.
//
// # Files
//
// A write passes these files, in this order:
//
//	node.go         Node and its inputs, such as Propose, Deliver and Tick
//	mode.go         what the node may do at the moment
//	request.go      Request
//	propose.go      a request goes to the core, if admit.go finds room for it
//	features.go     requests that need a higher format level are refused
//	keyed.go        requests with an idempotency key
//	waiting.go      requests that cannot go to the core yet
//	save.go         Save and Saved: the stages of a save
//	batch.go        records, applied state and executed marks become a log group
//	outputs.go      messages and decisions wait for their records
//	route.go        a message goes to the core, or to the part that handles it instead
//	execute.go      Execute: decisions become answers, within the limits of budget.go
//	control.go      execution of commands that are not for the state machine
//	last_backup.go  the control command that records the time of a backup
//	deferred.go     requests that need a larger budget, and are proposed again
//	calls.go        what connects the node to package calls
//	choices.go      the keys that a request leaves to its leader, and offers of such keys
//
// Requests that need not be commands:
//
//	read.go         reads, which wait in read_queue.go
//	read_point.go   what a linearizable read must wait for
//	read_token.go   what a session read must wait for
//	stale_backup.go a backup of this replica's own state, without a quorum
//	snapshot.go     reads of an earlier state
//	watch.go        watches, and the recent changes in memory
//	journal.go      the files of the journal
//	history.go      requests for history, which wait for these files
//	users.go        the rights of users
//	status.go       the state of the replica, for the server and for operators
//
// Work in the background:
//
//	tick.go         the list of a voter's chores
//	clock.go        the agreed time
//	expiry.go       the deletes of expired keys, and requests that wait for them
//	compact.go      truncation of the log
//	tombstones.go   collection of the tombstones of deleted keys
//	compare.go      comparison of the voters' states
//
// When a replica accepts less work:
//
//	pressure.go     why voters are under pressure
//	disk_space.go   nearly full disks
//	quota.go        the quotas of users
//	isolation.go    a voter that is cut off from its quorum
//	rejoin.go       a voter that is far behind
//
// From the start of a replica to its removal:
//
//	config.go       Config
//	limits.go       the limits, with their reasons
//	first_state.go  the state with which a cluster is formed
//	start.go        New, and the replay after a restart
//	probation.go    hellos, and the detection of lost data
//	program.go      the state machine and the commands that all members must have
//	epoch.go        the current epoch, and its beginning
//	epoch_end.go    its end, and what is kept of it
//	anchor.go       which voters are the anchor and its deputies
//	transfer.go     what connects the node to package transfer
//	install.go      installation of a received state
//	retire.go       when a removed replica may stop
//	merge.go        the disks that are left after the loss of a quorum become one state
//	superseded.go   detection of a later lineage
//
// # Packages
//
// The node calls these packages, and none of them imports it:
//
//	peers           what this replica knows about each peer
//	epochs          the previous epoch, messages of the next one, and renewals
//	transfer        transfer of the state to a new or outdated member
//	calls           runs the functions of an application's commands, and keeps their places
//	offers          tells idle clients when a request with a choice would get keys
//	sessions        ends silent sessions
//	snapshots       keeps earlier states for reads
//	ttl             expires keys
//	watch           the recent changes, and the polls that wait for the next one
//	journal         earlier changes, in files
//
// # Probation
//
// A replica starts on probation, which means that it does not vote. Probation ends when n-f replicas, including
// itself, have exchanged hellos, provided that none of them has seen records that are now missing. Otherwise, a
// replica whose disk was erased or restored from an old copy would break promises that it no longer remembers (rule
// S8). If the store knows that it is a copy, all voters must do so.
package replica
