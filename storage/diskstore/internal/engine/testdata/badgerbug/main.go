// This program shows that Badger 4.9.6 loses keys without an error if it cannot create the output of a compaction.
// It prints "compaction: <nil>, get: Key not found". Right would be an error of the compaction, and none of the get.
package main

import (
	"fmt"
	"os"
	"path/filepath"

	badger "github.com/dgraph-io/badger/v4"
)

func main() {
	dir, err := os.MkdirTemp("", "badger")
	check(err)
	defer os.RemoveAll(dir)
	options := badger.DefaultOptions(dir).WithLogger(nil).WithNumCompactors(0).WithNumLevelZeroTables(1)
	key := []byte("key")

	for range 2 { // writes 000001.sst and 000002.sst
		db, err := badger.Open(options)
		check(err)
		check(db.Update(func(txn *badger.Txn) error { return txn.Set(key, []byte("value")) }))
		check(db.Close())
	}

	db, err := badger.Open(options)
	check(err)
	defer db.Close()
	// Creating the next table fails with EEXIST. EIO, EMFILE, ENOSPC or a failed msync have the same effect.
	check(os.WriteFile(filepath.Join(dir, "000003.sst"), nil, 0o600))
	compaction := db.Flatten(1)
	get := db.View(func(txn *badger.Txn) error { _, err := txn.Get(key); return err })
	fmt.Printf("compaction: %v, get: %v\n", compaction, get)
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
