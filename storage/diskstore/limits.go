package diskstore

import (
	"time"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
)

// The limits of the store, with their reasons. Those that belong to the format are in format.go, and those of Badger
// in package engine. Most sizes are multiples of Options.MemTableBytes, which is 8 MiB by default.

// Disk space.
const (
	// FreeReserveBytesDefault is sufficient for the logs, flushes and tables that may still be written when Save
	// returns ErrNoSpace.
	FreeReserveBytesDefault = 256 << 20
	// diskBytesPerSavedByte is the disk space for each saved byte: it is written to our log, and to a log and a table of
	// Badger.
	diskBytesPerSavedByte = 3
	// tableEntryBytes is about what Badger adds to a key in a table: its version, two headers, an offset and a filter.
	tableEntryBytes = 20
	// usageMaxAge is how long a measured disk usage is reused, because a measurement takes a stat of every file.
	usageMaxAge = time.Second

	// Half of the reserve holds all memory tables, each with its log and its table.
	_ = uint(FreeReserveBytesDefault/2 - diskBytesPerSavedByte*(engine.MemTableCount+1)*storage.MemTableBytesDefault)
)

// Garbage in Badger.
const (
	// usualGarbageMemTables is the garbage that level 0 and the base level can have at any time, in memory tables.
	usualGarbageMemTables = 16
	// quietPeriodDefault is how long a store must have few writes before it flattens, which stops other compactions.
	quietPeriodDefault = 10 * time.Second
	// flattenRounds is the number of times that we flatten. One round is not enough: on its way to the last level, the
	// spanning table may be split, and then no longer overlaps all tables there.
	flattenRounds = 2
	// generationDeleteKeysMax is the number of keys of a stale generation that each Save deletes. This takes little time,
	// and a million keys are gone after four thousand groups.
	generationDeleteKeysMax = 256
	// generationDeleteEntriesMax limits the entries that a Save reads to find those keys, including deleted keys and old
	// versions.
	generationDeleteEntriesMax = 16 * generationDeleteKeysMax
)

// Garbage in the value log.
const (
	// collectWorkMin is the least work (see collectWork) that each change of the state spends on collecting values while
	// the value log has too much garbage.
	collectWorkMin = 256 << 10
	// waitingCopySegmentsMax roughly limits, in segments, the live values that collectValueLogGarbage has copied, but
	// whose originals cannot be deleted yet because an old state needs them. At the limit, collectValueLogGarbage pauses,
	// since further copies would take space and count as changes since that state. Only the copied bytes count, and not
	// the dead values that it has skipped. Otherwise, if some old state were always pinned, collecting would be slower
	// than writing.
	waitingCopySegmentsMax = 8
)

// Scans. Their time is measured in entries: reading a short one takes about 0.4 µs.
const (
	// entriesPerSeek is the time of one seek, and thus the shortest deleted run that is worth remembering.
	entriesPerSeek = 32
	// rangeCheckEntriesMin is the number of writes from which areAllKeysProvablyNew checks a batch. The seek of that check
	// then costs next to nothing in comparison.
	rangeCheckEntriesMin = 32 * entriesPerSeek
	// keyBytesPerEntry and fillerBytesPerEntry are the bytes of a key and of a filler that count as one more entry.
	keyBytesPerEntry    = 128
	fillerBytesPerEntry = 4 << 10
	// seekVersionsMin is the number of old versions of a key from which it is faster to seek the next key.
	seekVersionsMin = 8
	// reverseSeekVersionsMin replaces seekVersionsMin in a reverse scan, where skipping the versions takes both a lookup
	// and a seek.
	reverseSeekVersionsMin = 2 * entriesPerSeek
	// entriesPerYield is how long a scan in the background keeps its processor, about 100 µs.
	entriesPerYield = 256
	// entriesPerIterator is how long the scan of a snapshot keeps memory tables from being freed, about 6 ms.
	entriesPerIterator = 64 * entriesPerYield
)

// Deleted runs.
const (
	// runListBytesMax limits a deletedRunList, in which each run takes deletedRunBytes and its bounds. That is about 4,000
	// runs with short keys. It is small because each change copies the list, and a snapshot keeps the copy that it began
	// with.
	runListBytesMax = 256 << 10
	deletedRunBytes = 40
	// recentPutsBytesMax limits the keys that deletedRunCache remembers, each of which takes recentPutBytes and its
	// length. A scan can still share its runs if about 10,000 keys were put since its state.
	recentPutsBytesMax = 1 << 20
	recentPutBytes     = 32

	_ = uint(runListBytesMax/2 - deletedRunBytes - 2*(storage.KeyBytesMax+1)) // trim keeps at least one run
)

// Finding damage.
const (
	// scrubRetriesDefault is how often a check is repeated if it finds damage. The pauses are 1 ms, 2 ms and so on. They
	// add up to a second, because Badger may be slow on a busy machine.
	scrubRetriesDefault = 10
	// verifyAtOpenMemTablesMax is the size of the tables up to which Open reads all keys: 250,000 small ones, in 0.1 s.
	verifyAtOpenMemTablesMax = 4
	// groupsPerMarkSync is the maximum number of groups that can be missing from the mark after a power failure. If it
	// were synced with each group, Save would take twice as long.
	groupsPerMarkSync = 1024
)

// compactionWatchInterval is how often a commit that waits looks for the progress of compactions. It must be well below
// the seconds after which a replica reports a hang.
const compactionWatchInterval = 250 * time.Millisecond
