// Package lincheck records what clients of the key-value store have observed, and checks that the history is
// linearizable. This means that it could have been produced by a single copy of the store that executes one operation
// at a time.
//
// To use it, add each operation with its result and with the times of its call and return. If the outcome of an
// operation is unknown, it may have taken effect at any time after its call, or never. Check looks at each key
// separately, which is sufficient because linearizability is a local property.
//
// # Hot keys
//
// In general, the time for the search is exponential in the number of concurrent operations, and the memory is
// quadratic in the length of the history. However, each result contains the version of its key, which determines the
// position of a write in the order. If there are only gets and puts of distinct values for a key, we can use the
// versions to determine the position of every operation. This includes writes with an unknown outcome, provided that
// their value or version was read (see assignVersions). We then cut the history into segments of a few hundred versions
// (see splitIntoSegments). Porcupine only verifies this single order, segment by segment, each from the final state of
// the previous one. All other keys are searched as a whole.
//
// # Transactions
//
// If transactions connect keys, they must be searched together, as one object. A workload should therefore use few keys
// in transactions, and none of its hot keys.
//
// # Checking the order only
//
// CheckOrder does not search. It uses the results to determine which operations must have preceded other operations,
// over all keys and transactions at once, and reports a cycle. Since this takes linear time, it can be used for
// histories that are too large for Check. If a violation is reported, this is a proof. If not, this proves less than
// Check would; see CheckOrder.
package lincheck
