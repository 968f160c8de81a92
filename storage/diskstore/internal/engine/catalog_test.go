package engine

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/dgraph-io/badger/v4/fb"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
)

// withMemory opens a database again, with room for a number of bytes of indexes.
func withMemory(t *testing.T, db *DB, indexBytes int64) *DB {
	db.opts.MemoryBytes = indexBytes * memoryBytesPerIndexByte
	return reopen(t, db)
}

// inFile returns the bytes in the content of a table that a part of its verified index was read from.
func inFile(content []byte, end tableEnd, part []byte) []byte {
	last := end.blocks[len(end.blocks)-1]
	return content[int(last.from+last.bytes)+cap(end.index.Table().Bytes)-cap(part):][:len(part)]
}

func requireAllKeys(t *testing.T, db *DB) {
	for _, key := range blockKeys {
		value, err := get(db, key)
		must(t, err)
		require.True(t, bytes.Equal(blockValue, value), "violation of integrity: key %s is lost", key)
	}
}

func TestDamagedIndexIsNotUsed(t *testing.T) {
	wipeIndex := func(content []byte, end tableEnd) { clear(inFile(content, end, end.index.Table().Bytes)) }
	t.Run("a table of the previous run", func(t *testing.T) {
		db := dbWithOneTable(t)
		changeTable(t, db, 1, wipeIndex)
		requireAllKeys(t, db)
	})
	t.Run("a new table", func(t *testing.T) {
		db := addOverlappingLevel(t, dbWithOneTable(t))
		require.True(t, db.Flatten(never))
		_, err := get(db, "no such key") // the filter answers this
		must(t, err)
		changeTable(t, db, db.TableIDs()[0], wipeIndex)
		requireAllKeys(t, db)
	})
}

func wipeFilter(content []byte, end tableEnd) {
	filter := inFile(content, end, end.index.BloomFilterBytes())
	clear(filter[:len(filter)-1]) // the last byte is the number of hashes
}

// The first lookup after a compaction uses the mapped filter. In an idle replica, that can be much later.
func TestFirstLookupNoticesADamagedFilter(t *testing.T) {
	for name, indexBytes := range map[string]int64{"with room for a copy": 1 << 20, "without": 1} {
		t.Run(name, func(t *testing.T) {
			db := withMemory(t, addOverlappingLevel(t, dbWithOneTable(t)), indexBytes)
			require.True(t, db.Flatten(never))
			changeTable(t, db, db.TableIDs()[0], wipeFilter)
			_, err := get(db, "c")
			require.ErrorIs(t, err, storage.ErrDamaged, "violation of integrity: the key is lost")
		})
	}
}

func TestMappedFilterIsNotUsed(t *testing.T) {
	db := withMemory(t, dbWithOneTable(t), 1)
	changeTable(t, db, 1, wipeFilter)
	requireAllKeys(t, db)
}

// Each key of a mapped index is made smaller or larger than all others, so that searches end at wrong blocks.
func TestMappedIndexIsVerifiedWhereASearchEnds(t *testing.T) {
	for _, firstByte := range []byte{0, 0xff} {
		for i, damagedKey := range blockKeys {
			db := withMemory(t, dbWithOneTable(t), 1)
			changeTable(t, db, 1, func(content []byte, end tableEnd) {
				var entry fb.BlockOffset
				end.index.Offsets(&entry, len(end.blocks)-len(blockKeys)+i)
				inFile(content, end, entry.KeyBytes())[0] = firstByte
			})
			for _, key := range blockKeys {
				db.log.failure.Store(nil) // so that each lookup must notice the damage itself
				db.log.failed = make(chan struct{})
				if value, err := get(db, key); err != nil {
					require.ErrorIs(t, err, storage.ErrDamaged)
				} else if !bytes.Equal(blockValue, value) {
					t.Errorf("violation of integrity: key %s is lost when the index has %#x for %s", key, firstByte, damagedKey)
				}
			}
		}
	}
}

// commitLongKeys commits about 100 kB with keys of 4 KiB, which differ in their last bytes.
func commitLongKeys(t *testing.T, db *DB) (keys []string) {
	var writes []storage.Write
	for i := range 20 {
		key := fmt.Sprintf("s%4090d%05d", i, db.MaxVersion())
		keys = append(keys, key)
		writes = append(writes, storage.Write{Key: []byte(key), Value: make([]byte, 1000)})
	}
	commit(t, db, writes...)
	return keys
}

func TestIndexesStayWithinTheirMemory(t *testing.T) {
	const indexBytesMax = 100 << 10
	db := withMemory(t, newDB(t), indexBytesMax)
	requireBound := func() {
		bytes, _ := db.tables.sizes()
		blockLists := int64(db.TableFileBytes()) / blockBytesMin * blockLocationBytes
		require.LessOrEqual(t, bytes, indexBytesMax+blockLists, "violation of boundedness")
	}
	var keys []string
	for range 80 {
		keys = append(keys, commitLongKeys(t, db)...)
		requireBound()
	}
	db = reopen(t, db)
	requireBound()
	_, allIndexBytes := db.TableBytes()
	require.Greater(t, allIndexBytes, int64(2*indexBytesMax))
	for _, key := range keys {
		value, err := get(db, key)
		must(t, err)
		require.Len(t, value, 1000)
	}
}

func TestDeletedTablesAreForgotten(t *testing.T) {
	db := addOverlappingLevel(t, dbWithOneTable(t))
	require.True(t, db.Flatten(never))
	bytes, keys := db.tables.sizes()
	bytesOfTablesInUse, keysOfTablesInUse := reopen(t, db).tables.sizes()
	require.Equal(t, bytesOfTablesInUse, bytes, "violation of boundedness")
	require.Equal(t, keysOfTablesInUse, keys)
}
