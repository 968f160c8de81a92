// Package deps finds the known instances that interfere with a command. It implements epaxos.ConflictIndex and is not a
// stable API.
//
// # How the protocol uses it
//
// The same two steps are required when a command leader proposes a command and when a replica receives a PreAccept:
//
//	index.Raise(footprint, into)           // find the instances that interfere
//	index.Insert(column, slot, footprint)  // later commands will find this one
//
// To validate a command during a recovery, we need the individual instances above a vector:
//
//	for _, p := range index.Above(footprint, initialDeps) { ... }
//
// # Data structure
//
// There is an entry for every key that is in use, with a sorted list of slots per column and mode. Raise returns the
// last slots, and Above also returns the earlier ones. For a single key, this only needs one map lookup, regardless
// of the size of the index. The last entry is cached, because an Insert of the same command usually follows a Raise.
//
// Ranges use the same kind of entry. Keys and ranges are also stored in sorted chunks that contain the maximum slots of
// their entries. A query for a range can thus use the maximums of most chunks of keys, and only needs to check single
// entries where it begins or ends. The keys are not sorted until there are very many, or a range is inserted or
// queried, so that programs without ranges rarely pay for it. Raise finds ranges in an interval map for each mode and
// column. There is a single entry for commands that interfere with all others, and runs of consecutive slots list all
// instances.
//
// With k keys, r distinct ranges and c columns, Insert takes O(c) for a key, and O(log k) more if the keys are sorted.
// Raise takes O(c log r), however the ranges overlap. For the ranges of a footprint, both also visit the chunks within
// them, each of which stands for about a hundred keys or ranges. Above, which only recoveries need, visits all chunks
// of ranges up to its last key, and the entries of those that have instances above the floor.
//
// # Guarantees
//
//	I1  Raise and Above agree with epaxos.Footprint.Interferes for all instances above the floor
//	    of Truncate: they return exactly the interfering instances.
//	I2  These results do not depend on the order of Insert or on how often an instance is inserted.
//	I3  Only Truncate removes instances.
//
// # What the index does not know
//
// The index does not contain phases, ballots or outcomes. An instance must be kept even if it became a no-op, because
// removing it would break Agreement (docs/internals/protocol, rule D4). The index has no lock, so only the goroutine
// that runs the protocol may use it.
package deps
