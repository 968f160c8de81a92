// Package engine wraps Badger, the database that holds the state. It stores opaque keys and values in versions that the
// caller chooses. No other package imports Badger.
//
// Each workaround has a file of its own. The tests in defects_test.go show the defects with nothing but Badger, so they
// fail when a workaround can go.
//
//	what Badger 4.9.6 does                                                   workaround
//	commits a compaction although it could not write one of its tables       compaction_guard.go
//	drops deletions that are still needed when it merges within level 0      supervisor.go
//	replays the log of a memory table that it has already flushed            memtable_log.go
//	ends a log at a damaged record, although later logs follow               memtable_log.go
//	takes a damaged block for the end of its table                           blocks.go
//	trusts an index and a filter that have changed on the disk               catalog.go
//	opens although a whole log, or the record of a flush, is missing         commit_numbers.go
//	ignores a damaged end of the manifest, and deletes its tables            manifest.go
//	refuses an empty log, and exits if a log exceeds the memory table        repair.go
//	deletes replaced tables in the goroutine that closes an iterator         iterator.go
//	never rewrites a table of the last level unless a write overlaps it      fillers.go, flatten.go
//
// These have no such test, because they need a failing or full disk, or are missing options:
//
//	only logs a failed sync or flush, and retries a flush forever            logger.go, open.go
//	does not sync the directory after it has created a log                   wal.go
//	dies of SIGBUS on a full disk                                            compaction_space.go
//	compacts while it opens and closes                                       compactors.go
//	cannot add a finished table                                              load.go
//	cannot end a table before a key                                          table_end.go
//	has one size of blocks for all keys                                      block_size.go
//	cannot cancel Flatten, which also ignores waiting flushes                flatten.go
//	keeps eight idle buffers for tables                                      supervisor.go
//
// # What a reviewer should know
//
// The workarounds reach into Badger in two ways, so version.go refuses any other version of it:
//
//   - Private fields. All access to them is in private_fields.go, and each has a test.
//   - Log messages. Badger calls its logger synchronously at the points where we must step in. compaction_guard.go and
//     flatten.go name these messages.
//
// A call of the logger cannot return an error, so two goroutines of Badger end in unusual ways:
//
//   - After a failure, parkCompaction blocks each compaction until the process ends. If the call returned, Badger would
//     commit the compaction without the keys that it could not read, and delete the only tables that have them. It
//     would do the same after runtime.Goexit, because its deferred calls report success. A panic would end the process
//     before the replica could mark its directory and answer its clients. A failed database is never used again, so the
//     cost is the memory of one database, once.
//   - A cancelled Flatten ends with runtime.Goexit, between two compactions. Its deferred call restarts the compactors.
package engine
