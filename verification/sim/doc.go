// Package sim simulates a whole cluster in one thread. It uses the production code of replicas, with a simulated
// network, disks and clocks. All randomness comes from a seed, so the same seed always leads to the same run, byte
// for byte.
//
//	report, err := sim.Run(sim.Options{Seed: 7})
//	if err != nil {
//		fmt.Println(sim.Explain(sim.Options{Seed: 7}, report, err, false))
//	}
//
// # A run, from seed to result
//
//  1. Options.drawSetup (setup.go) draws the cluster's parameters: size, delays, timeouts, limits and load. drawPlan
//     (plan.go) draws all faults with their times and targets.
//  2. simulator.run starts the replicas and clients. From then on, everything is an event in a
//     queue that is sorted by simulated time: the arrival of a frame, a tick, a request, the
//     beginning or end of a fault.
//  3. An input is passed to a replica.Node, and runTurn (turn.go) performs the same steps as the
//     server: save, send, execute, respond. Faults can happen between any two of these steps.
//  4. The checker (checker.go) is called for each save, message, decision and execution. The run
//     ends at the first violation.
//  5. After Options.FaultDuration, heal ends all faults. The cluster must then be able to finish all
//     requests in limited time, and become idle. Finally, checkFinalState (final_checks.go) compares the
//     states of the replicas and the histories of the clients.
//
// # Faults
//
// FaultKind lists all faults. A replica can crash at any step of a turn, its disk can fail, be full or slow, or return
// changed data, its clock can be wrong, and messages can be lost, delayed, duplicated or reordered. Half of the seeds
// use a few of these faults at random. The other half tries to make recovery difficult: a command only reaches some
// of the replicas, and its leader may crash when it is about to commit. In a third of the seeds we also change the
// membership, and inject crashes while replicas begin an epoch or install a state. Most clients use sessions, so they
// can retry a request at another replica or continue after a restart.
//
// In two of five seeds, turns are short and disks stop the scans of the service early, each replica at other points
// (slow_commands.go).
//
// In one of six, clients call a command for which each replica has another function, with random results (bank.go).
//
// In one of seven, clients use a job queue, whose leaders choose the jobs of takes (jobs.go).
//
// At most f voters of an epoch can be lost for good. After a run, the disks that some disasters would have left are
// merged (disaster.go), and a disk from its middle begins new lineages (lineages.go).
//
// # Invariants
//
// A Violation names one of these:
//
//   - agreement, commit-votes: all replicas decide the same, and a quorum has voted for it (vote_checker.go).
//   - visibility: of two interfering commands, one depends on the other (visibility_checker.go).
//   - order: interfering commands execute in the same order everywhere, with the same results (order_checker.go,
//     snapshots.go).
//   - promise: a replica never undoes a promise or vote (checker.go).
//   - durability: a message only promises what is on the sender's disk (messages.go), and a disk contains the effects
//     of exactly the commands that it marks as executed (effects_checker.go).
//   - once: each request takes effect at most once, also after retries (session_model.go, counting.go, keyed.go),
//     and only one worker gets each attempt of a job (job_model.go).
//   - whole: a request takes effect as a whole, or not at all (whole_writes.go).
//   - linearizability: clients see results as if there were one copy of the data (histories.go, reads.go).
//   - rights, leases: users can do exactly what their rights permit, and a lease deletes exactly its keys, never before
//     its TTL (tenants.go, access_model.go).
//   - watch: watchers receive each change exactly once (watchers.go).
//   - boundedness: replicas observe their limits and delete what is no longer needed (bounds_checker.go,
//     compaction.go).
//   - progress: everything finishes after the last fault (run.go).
//   - integrity: everything decodes, and nothing panics.
//
// Since quorums depend on the membership, we check each epoch separately (epoch_checker.go).
//
// # Replay
//
// If a test fails, it prints the seed and the command to run it again. Explain also tries to find a smaller run with
// the same violation (shrink.go), and prints the part of the trace that is likely to be relevant. To make this
// possible, we use a separate stream of random numbers for each link, replica and client. If a fault is removed, the
// rest of the run stays the same.
package sim
