// This program shows that Badger 4.9.6 loses keys without an error if it cannot create a table of a compaction. It
// tries a compaction with one table, and a compaction with many. For both, it prints that the compaction has succeeded,
// and that keys are lost. Right would be an error of the compaction, and no lost key.
package main

import (
	"fmt"
	"os"
	"path/filepath"

	badger "github.com/dgraph-io/badger/v4"
)

func main() {
	for _, keyCount := range []int{1, 3000} {
		isKeyLost, err := failCompaction(keyCount)
		fmt.Printf("%d keys: compaction: %v, keys are lost: %v\n", keyCount, err, isKeyLost)
	}
}

// failCompaction keeps a compaction from creating its first table. About 60 keys fill a table.
func failCompaction(keyCount int) (isKeyLost bool, compactionErr error) {
	dir, err := os.MkdirTemp("", "badger")
	check(err)
	defer os.RemoveAll(dir)
	options := badger.DefaultOptions(dir).WithLogger(nil).WithNumCompactors(0).WithNumLevelZeroTables(1).
		WithBaseTableSize(64 << 10).WithCompression(0)

	for range 2 { // writes 000001.sst and 000002.sst
		db, err := badger.Open(options)
		check(err)
		batch := db.NewWriteBatch()
		for i := range keyCount {
			check(batch.Set(fmt.Append(nil, i), make([]byte, 1000)))
		}
		check(batch.Flush())
		check(db.Close())
	}

	db, err := badger.Open(options)
	check(err)
	defer db.Close()
	// Creating the next table fails with EEXIST. EIO, EMFILE, ENOSPC or a failed msync have the same effect.
	check(os.WriteFile(filepath.Join(dir, "000003.sst"), nil, 0o600))
	compactionErr = db.Flatten(1)
	txn := db.NewTransaction(false)
	defer txn.Discard()
	for i := range keyCount {
		_, err := txn.Get(fmt.Append(nil, i))
		isKeyLost = isKeyLost || err != nil
	}
	return isKeyLost, compactionErr
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
