package engine

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/dgraph-io/badger/v4/table"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
)

// blockDamages change the block that contains the key "middle".
var blockDamages = map[string]func(table []byte, keyAt int){
	"a key":       func(table []byte, keyAt int) { table[keyAt+1] ^= 1 },
	"its length":  func(table []byte, keyAt int) { table[keyAt-1] ^= 0x80 },
	"a lost page": func(table []byte, keyAt int) { clear(table[keyAt-4 : keyAt+blockBytes]) },
}

// dbWithDamagedBlock returns a database with one table, in which only the block of the key "middle" is damaged.
func dbWithDamagedBlock(t *testing.T, damage func(table []byte, keyAt int)) *DB {
	db := newDB(t)
	for _, key := range []string{"first", "middle", "next", "other", "zzz"} {
		commit(t, db, storage.Write{Key: []byte(key), Value: bytes.Repeat([]byte{1}, blockBytes)})
	}
	must(t, db.Close())
	path := table.NewFilename(1, db.opts.Dir)
	data, err := os.ReadFile(path)
	must(t, err)
	damage(data, bytes.Index(data, []byte("middle")))
	must(t, os.WriteFile(path, data, 0o600))
	o := db.opts
	o.IsNew = false
	return mustOpen(t, o)
}

func TestNoReadSeesADamagedBlock(t *testing.T) {
	reads := map[string]func(db *DB) error{
		"get": func(db *DB) error {
			_, _, err := db.Get(NewestVersion, []byte("middle"))
			return err
		},
		"walk": func(db *DB) error {
			it, err := db.NewIterator(Selection{Version: NewestVersion})
			must(t, err)
			defer it.Close()
			return it.Walk([]byte("a"), func(*storage.Write) error { return nil })
		},
	}
	for damageName, damage := range blockDamages {
		for readName, read := range reads {
			t.Run(fmt.Sprint(readName, ", ", damageName), func(t *testing.T) {
				db := dbWithDamagedBlock(t, damage)
				_, found, err := db.Get(NewestVersion, []byte("zzz"))
				must(t, err)
				require.True(t, found)
				require.ErrorIs(t, read(db), storage.ErrDamaged)
				require.ErrorIs(t, db.Err(), storage.ErrDamaged)
			})
		}
	}
}

// A compaction would give what it has read a new and valid checksum.
func TestNoCompactionCopiesADamagedBlock(t *testing.T) {
	for name, damage := range blockDamages {
		t.Run(name, func(t *testing.T) {
			db := dbWithDamagedBlock(t, damage)
			for db.Err() == nil && db.LevelZeroTables() < levelZeroCompactTables {
				_ = db.Commit(db.MaxVersion()+1, []storage.Write{{Key: []byte("a"), Value: make([]byte, 100_000)}})
			}
			requireReturn(t, "the damage goes unnoticed", func() { <-db.log.failed })
			require.ErrorIs(t, db.Err(), storage.ErrDamaged)
			_, records, err := readManifestRecords(filepath.Join(db.opts.Dir, ManifestFileName))
			must(t, err)
			for _, r := range records {
				require.False(t, r.isCompaction(), "violation of integrity: the damaged table was replaced")
			}
		})
	}
}
