// Package kv contains the built-in state machine: a key-value store with versions, ranges, transactions, counters,
// leases and TTLs. Package clients sends its requests. Package commands adds those of an application, on the same keys.
// A state machine that embeds Machine must read and write them through a [Store].
package kv
