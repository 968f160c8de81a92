package engine

import (
	"log/slog"
	"math"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/options"

	"github.com/epaxos/epaxos/storage"
)

// Options configures a database. All fields are required, except for MemoryBytes.
type Options struct {
	Dir string
	// IsNew means that the directory need not contain a database yet. Otherwise, a missing one is damage.
	IsNew bool
	// MemTableBytes is the size of each memory table. Open may have to use a larger one, see DB.MemTableBytes.
	MemTableBytes int64
	// MemoryBytes is the memory of the process, or 0 for no limit.
	MemoryBytes int64
	// FreeReserveBytes must be free for Open, and half of it for each table of a compaction.
	FreeReserveBytes uint64
	Logger           *slog.Logger
	// IsStopping reports whether the caller is about to close the database. A compaction then fails instead of waiting for
	// space. It is called by other goroutines.
	IsStopping func() bool
	// MayBeCommittedAfter reports whether a commit in a version may have come after one in the given higher version.
	// Usually, versions ascend.
	MayBeCommittedAfter func(version, higher uint64) bool
}

// indexBytesMax returns the memory for the verified indexes of the tables.
func (o Options) indexBytesMax() int64 {
	if o.MemoryBytes == 0 {
		return math.MaxInt64
	}
	return o.MemoryBytes / memoryBytesPerIndexByte
}

func badgerOptions(o Options, log badger.Logger) badger.Options {
	b := badger.DefaultOptions(o.Dir)
	b.Logger = log
	b.SyncWrites = false // walSyncer syncs the commits instead
	b.MemTableSize = o.MemTableBytes
	b.NumMemtables = MemTableCount
	b.NumLevelZeroTables = levelZeroCompactTables
	b.NumLevelZeroTablesStall = levelZeroStallTables
	b.BaseLevelSize = baseLevelMemTables * o.MemTableBytes
	if o.MemoryBytes > 0 && o.MemoryBytes < largeTablesMemoryMin {
		b.TableSizeMultiplier = 1
	}
	b.NumCompactors = 0 // setCompactors starts them once the database is open
	b.NumGoroutines = 1
	// This is the highest threshold that Badger allows. No value may reach it, because Badger just logs an error if it
	// fails to sync its own value log.
	b.ValueThreshold = min(1<<20, int64(storage.BatchBytesMax(o.MemTableBytes)))
	b.ValueLogFileSize = max(1<<20, o.MemTableBytes)
	b.DetectConflicts = false
	b.MetricsEnabled = false
	b.BlockSize = blockBytesMax // until chooseBlockBytes knows the keys
	b.Compression = options.None
	b.BlockCacheSize = 1 // no block fits, so the cache only has those of the blockReader
	b.IndexCacheSize = 0
	return b
}
