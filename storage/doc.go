// Package storage defines how a replica saves its log and its applied state. It is not a stable API.
//
// A [Store] saves one [Batch] at a time, completely or not at all. A batch consists of a group of log records, which
// are opaque bytes, and the changes of the state that belong to it.
//
// Package diskstore implements storage.Store for production, and package memstore for the simulator. Package storetest
// contains the tests that both must pass.
package storage
