// Package kv contains the built-in state machine: a key-value store with versions, ranges, transactions, counters,
// leases and TTLs. Package clients sends its requests. An application can embed Machine in a state machine of its own.
package kv
