package diskstore

import (
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/options"

	"github.com/epaxos/epaxos/storage"
)

const (
	// FreeReserveBytesDefault is sufficient for the logs, flushes and tables that may still be written when Save
	// returns ErrNoSpace.
	FreeReserveBytesDefault = 256 << 20

	largeTablesMemoryMin = 1 << 30

	memTableBytesMin = 1 << 20
	memTableBytesMax = 64 << 20 // with larger tables, parts of a large group would need more space than Batch.Bytes says
)

// Identity identifies the owner of a data directory. If the directory of a replica is lost, a new Incarnation is
// required.
type Identity struct {
	Cluster     [16]byte
	Replica     uint32
	Incarnation uint64
}

func (id Identity) String() string {
	return fmt.Sprintf("replica %d, incarnation %#x, of cluster %s", id.Replica, id.Incarnation,
		hex.EncodeToString(id.Cluster[:]))
}

// Options configures a store. Zero values mean the defaults, except for Dir and Identity, which are required.
type Options struct {
	Dir      string
	Identity Identity
	// FreeReserveBytes must remain free on the file system. Otherwise, Save returns ErrNoSpace.
	FreeReserveBytes uint64
	// MemTableBytes is the size of each of Badger's three memory tables. A batch of up to 15 % of it can be saved in one
	// transaction. If the previous size was larger and a table has not been flushed, the larger one is used until the next
	// start.
	MemTableBytes int64
	// MemoryBytes is the memory of the process, or 0 for no limit. Below 1 GiB, compactions only write tables of 2 MiB.
	MemoryBytes int64
	// SaveBytesMax is the size of the largest batch that Save accepts. To save it, this much memory may be required, and
	// four times as much disk space.
	SaveBytesMax int
	// Logger receives the messages of Badger; nil discards them.
	Logger *slog.Logger

	stepHook func() error // called before each transaction of Save and Stage, for tests
}

func (o Options) withDefaults() (Options, error) {
	if o.Dir == "" {
		return o, errors.New("storage: no data directory is configured")
	}
	if o.MemTableBytes == 0 {
		o.MemTableBytes = storage.MemTableBytesDefault
	}
	if o.MemTableBytes < memTableBytesMin || o.MemTableBytes > memTableBytesMax {
		return o, fmt.Errorf("storage: the size of memory tables is %d bytes, but must be between %d and %d",
			o.MemTableBytes, memTableBytesMin, memTableBytesMax)
	}
	if o.SaveBytesMax == 0 {
		o.SaveBytesMax = storage.SaveBytesMax
	}
	if o.SaveBytesMax < 0 || o.SaveBytesMax > storage.SaveBytesMax {
		return o, fmt.Errorf("storage: the size of the largest batch is %d bytes, but must be between 1 and %d",
			o.SaveBytesMax, storage.SaveBytesMax)
	}
	if o.FreeReserveBytes == 0 {
		o.FreeReserveBytes = FreeReserveBytesDefault
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return o, nil
}

// valueBytesMax returns the size above which Badger would store a value in its own value log. This must be avoided,
// because Badger just logs an error if it fails to sync its value log.
func valueBytesMax(memTableBytes int64) int {
	return int(min(1<<20, memTableBytes*15/100)) - 1
}

// memTableCount is the number of full memory tables that may wait for their flush.
const memTableCount = 3

func badgerOptions(o Options, log badger.Logger) badger.Options {
	b := badger.DefaultOptions(o.Dir)
	b.Logger = log
	b.SyncWrites = false // walSyncer syncs the commits instead
	b.MemTableSize = o.MemTableBytes
	b.NumMemtables = memTableCount
	// Use fewer compactions. With only two tables in level 0 and a base level of 10 MiB, values of 16 KiB would cause
	// twice as many disk writes.
	b.NumLevelZeroTables = 5
	b.NumLevelZeroTablesStall = 15
	b.BaseLevelSize = 8 * o.MemTableBytes
	// Badger builds ten or more tables at a time, each in a buffer of twice its size, which doubles with each level.
	// Small tables have a price, too: each is an open file, and takes time at the beginning of every scan.
	if o.MemoryBytes > 0 && o.MemoryBytes < largeTablesMemoryMin {
		b.TableSizeMultiplier = 1
	}
	b.NumCompactors = 2
	b.NumGoroutines = 1
	b.ValueThreshold = int64(valueBytesMax(o.MemTableBytes)) + 1
	b.ValueLogFileSize = max(1<<20, o.MemTableBytes)
	b.DetectConflicts = false
	b.MetricsEnabled = false
	// A block must have room for several of the longest entries. Otherwise, Badger allocates each block twice and repeats
	// each key in the index. A flush then grows its buffer to 60 MiB.
	b.BlockSize = 32 << 10
	// Without compression, blocks can be read from the mapped file, and there is no need for a cache.
	b.Compression = options.None
	b.BlockCacheSize = 0
	b.IndexCacheSize = 0
	return b
}
