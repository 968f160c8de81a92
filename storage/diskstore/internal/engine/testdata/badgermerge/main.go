// This program shows that Badger 4.9.6 brings a deleted key back if it merges tables within level 0 during a slow
// compaction. It prints "before: Key not found, after: <nil>". Right would be "Key not found" both times.
package main

import (
	"fmt"
	"os"
	"strings"
	"time"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/table"
)

// slowLogger delays the compactions of compactor 1, as a slow disk does.
type slowLogger struct{ badger.Logger }

func (slowLogger) Debugf(format string, args ...any) {
	if strings.Contains(format, "LOG Compact. Added") && args[0] == 1 {
		time.Sleep(2 * time.Second)
	}
}

func main() {
	before, after := try()
	for i := 0; i < 30 && after != nil; i++ { // compactor 1 must begin first, which it does in half of the attempts
		before, after = try()
	}
	fmt.Printf("before: %v, after: %v\n", before, after)
}

// try reads a deleted key before and after the compactions.
func try() (before, after error) {
	dir, err := os.MkdirTemp("", "badger")
	check(err)
	defer os.RemoveAll(dir)
	options := badger.DefaultOptions(dir).WithLoggingLevel(badger.ERROR)

	// Table 1 has the key, and is compacted alone because table 2 does not overlap it. Table 5 deletes the key.
	for i, key := range []string{"key", "x", "y", "z", "key"} {
		db, err := badger.OpenManaged(options.WithNumCompactors(0))
		check(err)
		id := uint64(i + 1)
		txn := db.NewTransactionAt(id, true)
		if id < 5 {
			check(txn.Set([]byte(key), []byte("value")))
		} else {
			check(txn.Delete([]byte(key)))
		}
		check(txn.CommitAt(id, nil))
		check(db.Close())
		check(os.Chtimes(table.NewFilename(id, dir), time.Time{}, time.Now().Add(-time.Minute)))
	}

	db, err := badger.OpenManaged(options.WithNumCompactors(2).WithLogger(slowLogger{options.Logger}))
	check(err)
	defer db.Close()
	db.SetDiscardTs(5)
	_, before = db.NewTransactionAt(5, false).Get([]byte("key"))
	for db.Levels()[0].NumTables == 5 {
		time.Sleep(10 * time.Millisecond)
	}
	_, after = db.NewTransactionAt(5, false).Get([]byte("key"))
	return before, after
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
