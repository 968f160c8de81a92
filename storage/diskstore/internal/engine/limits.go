package engine

import "time"

// Memory tables and level 0.
const (
	// MemTableBytesMin and MemTableBytesMax limit Options.MemTableBytes. A transaction may take 15 % of a memory table,
	// and must have room for the longest key. Above the maximum, the parts of a large batch would need more space than
	// storage.Batch.Bytes says.
	MemTableBytesMin = 1 << 20
	MemTableBytesMax = 64 << 20
	// MemTableCount is the number of full memory tables that may wait for their flush.
	MemTableCount = 3

	// levelZeroCompactTables is the number of tables in level 0 from which Badger compacts it. With two tables and a base
	// level of 10 MiB, values of 16 KiB would cause twice as many disk writes.
	levelZeroCompactTables = 5
	// levelZeroLagTables is the number of tables in level 0 from which CompactionsLag returns true. One table more than
	// levelZeroCompactTables is normal during a compaction.
	levelZeroLagTables = 7
	// levelZeroStallTables is where Badger blocks all writes. Level 0 cannot shrink while a compaction rewrites another
	// level, so writers must be slowed down long before.
	levelZeroStallTables = 15

	_ = uint(levelZeroLagTables - levelZeroCompactTables - 2)
	_ = uint(levelZeroStallTables - 2*levelZeroLagTables)
)

// Tables.
const (
	// baseLevelMemTables is the size of the level into which level 0 is compacted, in memory tables.
	baseLevelMemTables = 8
	// largeTablesMemoryMin is the memory from which the size of tables doubles with each level. Badger builds ten or more
	// at a time, each in a buffer of twice its size. But each small one is an open file, and slows down every scan.
	largeTablesMemoryMin = 1 << 30
	// compactorCount is the least number that Badger allows.
	compactorCount = 2
	// idleBuffersMax is the number of unused buffers for tables: one for flushes, and one for compactions.
	idleBuffersMax = 2
	// spanningKeyBytes is close to the size of the longest key that Badger accepts, so that few keys fill a memory table.
	spanningKeyBytes = 60_000
)

// Blocks and indexes.
const (
	// blockBytesMin is the size of blocks with short keys. With half of it, the indexes of 50 million small keys would no
	// longer fit into their share of 1 GiB.
	blockBytesMin = 8 << 10
	// blockBytesMax has room for several of the longest entries. Otherwise, Badger allocates each block twice and repeats
	// each key in the index. A flush then grows its buffer to 60 MiB.
	blockBytesMax = 32 << 10
	// blockBytesPerKeyByte keeps the keys in the indexes at about 2 % of the tables, for keys of up to 512 bytes.
	blockBytesPerKeyByte = 64
	// memoryBytesPerIndexByte gives the indexes an eighth of the memory. They take about a fiftieth of the tables with
	// short keys, and an eighth with keys of 4 KiB.
	memoryBytesPerIndexByte = 8
	// cachedBlocksMax is the number of blocks that the blockReader leaves in the cache. Each is only needed for the moment
	// in which it is handed over, so this is plenty. Their buffers take 4 MiB.
	cachedBlocksMax = 128
)

// Fillers.
const (
	// tableBytesPerFillerByte is how many bytes of an old table get one byte of fillers. So it decides how much of the
	// last level is rewritten when a table with fillers is compacted.
	tableBytesPerFillerByte = 16
	// oldBytesPerWrittenByte is how many bytes of old tables get fillers for each written byte. At least half of them are
	// replaced data, so it is freed faster than it is written.
	oldBytesPerWrittenByte = 3
	// memTablesPerStepMax is how many memory tables are written between two steps of DB.Fillers while compactions lag.
	memTablesPerStepMax = 4
	// fillersPerMemTable is the number of fillers that fit into a memory table, and the limit for one step.
	fillersPerMemTable = 128

	_ = uint(tableBytesPerFillerByte - oldBytesPerWrittenByte*memTablesPerStepMax) // even the rarer steps keep up
)

// Times.
const (
	// supervisorInterval is the time between two rounds of the supervisor. Badger cannot flush four tables
	// in this time, which it would need for a merge within level 0.
	supervisorInterval = 100 * time.Millisecond
	// flushPollInterval is a small part of the time that a flush takes.
	flushPollInterval = 5 * time.Millisecond
	// spacePollInterval is how soon a waiting compaction notices that there is space again.
	spacePollInterval = 100 * time.Millisecond
	// openCleanupTimeout is how long Badger may take to return from an open after it has reported a failure.
	openCleanupTimeout = 5 * time.Second
)
