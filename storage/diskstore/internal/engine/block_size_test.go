package engine

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
)

// largestBlockBytes returns the size of the largest block in the tables.
func largestBlockBytes(db *DB) (bytes int) {
	for _, id := range db.TableIDs() {
		for _, block := range db.tables.load(id).blocks {
			bytes = max(bytes, int(block.bytes))
		}
	}
	return bytes
}

func shortKeys(count int) (writes []storage.Write) {
	for i := range count {
		writes = append(writes, storage.Write{Key: fmt.Appendf(nil, "s%05d", i), Value: make([]byte, 64)})
	}
	return writes
}

// The long keys of SpanningDeletions do not count.
func TestShortKeysGetSmallBlocks(t *testing.T) {
	db := newDB(t)
	commit(t, db, shortKeys(1000)...)
	db = addOverlappingLevel(t, reopen(t, db))
	db.AllowDiscardBefore(NewestVersion)
	for deletions := range db.SpanningDeletions('s') {
		commit(t, db, deletions...)
	}
	require.True(t, db.Flatten(never))
	require.InDelta(t, blockBytesMin, largestBlockBytes(db), 200)
}

// In small blocks, each long key would be stored whole, and once more in the index.
func TestLongKeysDoNotInflateTables(t *testing.T) {
	requireSmallIndexes := func(db *DB) {
		entries, indexes := db.TableBytes()
		require.Less(t, indexes, entries/5)
	}
	db := newDB(t)
	commit(t, db, shortKeys(1)...)
	for range 9 {
		commitLongKeys(t, db)
	}
	db = reopen(t, db)
	requireSmallIndexes(db) // after a flush

	db = addOverlappingLevel(t, db)
	commit(t, db, shortKeys(1000)...)
	require.True(t, db.Flatten(never))
	requireSmallIndexes(db) // after a compaction, while all recent keys are short
}

func TestLoaderChoosesItsBlocks(t *testing.T) {
	long := []storage.Write{}
	for i := range 100 {
		long = append(long, storage.Write{Key: fmt.Appendf(nil, "%03d%4093s", i, "")})
	}
	for want, entries := range map[int][]storage.Write{blockBytesMin: shortKeys(1000), blockBytesMax: long} {
		loader, err := newDB(t).NewLoader(1)
		must(t, err, loader.Add(entries))
		db, err := loader.Finish()
		must(t, err)
		require.InEpsilon(t, want, largestBlockBytes(db), 0.15)
		must(t, db.Close())
	}
}
