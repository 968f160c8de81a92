// Package undo checks rule H15 of docs/internals/protocol through the public interfaces. An application with transfers,
// an index, typed commands, counters, TTLs, jobs and all kinds of locks runs on three replicas, and somebody undoes a
// random selection of its requests, also in part, with an interruption, and twice. The replicas run two builds.
//
// The application records what each request has written. From that alone, without the history, a model says which
// requests must stay, and what the keys must be afterwards:
//
//	make campaign NAME=undo SEED=7 RUNS=1
//
// A seed fixes the random choices, but not which job a worker gets, or when a short TTL ends.
package undo
