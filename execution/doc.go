// Package execution defines the contract between a replica and the state machine that it replicates.
//
// An application implements [StateMachine], whose requests read and write keys through a [View]. Optional interfaces
// add features:
//
//   - [Merger] and [MergeLimiter]: changes that commute, such as additions to a counter.
//   - [Leaser]: keys that are deleted when a lease ends.
//   - [Expirer]: keys with a time to live.
//   - [Watchable]: keys that clients can watch.
//   - [Grower]: requests that are still accepted above a quota or on a nearly full disk.
//   - [Checksummer]: retries that differ from the first copy of their request.
//   - [Namer]: a name that keeps other programs from using the data.
//
// Package commands is simpler if the application only needs requests of its own beside the key-value store.
//
// This package and package kv, the built-in state machine, are stable APIs. Package graph orders the committed
// commands, and package state executes them; these two may change at any time.
package execution
