// Package forming turns replicas with empty directories into members (section J of docs/internals/protocol).
//
// A replica that has no ID yet waits. It becomes a member in one of two ways:
//
//   - Form makes all replicas of a join list prepare the same Plan, and then activates it.
//   - The replica announces itself to a running cluster as a Candidate, and a membership change adds it as a learner.
//     If it has the name of a silent voter, it replaces that voter when it has caught up.
//
// The decisions are functions without I/O: Record for a waiting replica, Goal for the command, and Healer for a voter.
// Directory keeps the record on disk, and package server connects the rest to the network.
package forming
