package engine

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/dgraph-io/badger/v4/table"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/verification/poll"
)

// blockKeys fill one block each, and these have the same size.
var blockKeys = []string{"a", "b", "c", "d", "e"}

var blockValue = bytes.Repeat([]byte{1}, blockBytesMax)

// blockDamages change a block. other is an intact one.
var blockDamages = map[string]func(block, other []byte){
	"a key":         func(block, _ []byte) { block[entryHeaderBytes] ^= 1 },
	"its length":    func(block, _ []byte) { block[3] ^= 0x80 },
	"a value":       func(block, _ []byte) { block[len(block)/2] ^= 1 },
	"a lost write":  func(block, _ []byte) { clear(block) },
	"another block": func(block, other []byte) { copy(block, other) },
}

// dbWithOneTable returns a database whose table 1 has blockKeys.
func dbWithOneTable(t *testing.T) *DB {
	db := newDB(t)
	for _, key := range blockKeys {
		commit(t, db, storage.Write{Key: []byte(key), Value: blockValue})
	}
	return reopen(t, db)
}

// changeTable changes the file of a table in place, as the disk could.
func changeTable(t *testing.T, db *DB, id uint64, change func(content []byte, end tableEnd)) {
	path := table.NewFilename(id, db.opts.Dir)
	end, err := readTableEnd(path)
	must(t, err)
	content, err := os.ReadFile(path)
	must(t, err)
	change(content, end)
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	must(t, err)
	_, err = file.WriteAt(content, 0)
	must(t, err, file.Close())
}

// damageBlockOfC damages the block of the key "c", which is in the oldest table.
func damageBlockOfC(t *testing.T, db *DB, damage func(block, other []byte)) {
	changeTable(t, db, db.TableIDs()[0], func(content []byte, end tableEnd) {
		c, d := end.blocks[len(end.blocks)-3], end.blocks[len(end.blocks)-2]
		damage(content[c.from:][:c.bytes], content[d.from:][:d.bytes])
	})
}

func get(db *DB, key string) (value []byte, err error) {
	value, _, err = db.Get(NewestVersion, []byte(key))
	return value, err
}

func walk(t *testing.T, db *DB, s Selection, visit func(*storage.Write)) error {
	it, err := db.NewIterator(s)
	must(t, err)
	defer it.Close()
	return it.Walk(nil, func(w *storage.Write) error { visit(w); return nil })
}

func TestNoReadSeesADamagedBlock(t *testing.T) {
	reads := map[string]func(t *testing.T, db *DB) error{
		"get": func(_ *testing.T, db *DB) error {
			_, err := get(db, "c")
			return err
		},
		"walk": func(t *testing.T, db *DB) error {
			return walk(t, db, Selection{Version: NewestVersion}, func(*storage.Write) {})
		},
		"reverse walk": func(t *testing.T, db *DB) error {
			return walk(t, db, Selection{Version: NewestVersion, Reverse: true}, func(*storage.Write) {})
		},
	}
	for damageName, damage := range blockDamages {
		for readName, read := range reads {
			t.Run(fmt.Sprint(readName, ", ", damageName), func(t *testing.T) {
				db := dbWithOneTable(t)
				must(t, read(t, db))
				damageBlockOfC(t, db, damage)
				require.ErrorIs(t, read(t, db), storage.ErrDamaged)
				require.ErrorIs(t, db.Err(), storage.ErrDamaged)
			})
		}
	}
}

func TestTableThatIsCutShortIsDamage(t *testing.T) {
	db := dbWithOneTable(t)
	must(t, os.Truncate(table.NewFilename(1, db.opts.Dir), blockBytesMax))
	_, err := get(db, "e") // in the mapping, this would be SIGBUS
	require.ErrorIs(t, err, storage.ErrDamaged)
}

// A scan can stay in a block for long, for example while a backup waits for its client.
func TestBlockCannotChangeAfterItsCheck(t *testing.T) {
	db := newDB(t)
	const keyCount = 20
	for i := range keyCount {
		commit(t, db, storage.Write{Key: fmt.Appendf(nil, "k%02d", i), Value: []byte("value")})
	}
	db = reopen(t, db)
	var count int
	must(t, walk(t, db, Selection{Version: NewestVersion, Prefix: []byte("k")}, func(w *storage.Write) {
		if count == 0 {
			changeTable(t, db, 1, func(content []byte, _ tableEnd) { clear(content) })
		}
		require.Equal(t, storage.Write{Key: fmt.Appendf(nil, "k%02d", count), Value: []byte("value")}, *w)
		count++
	}))
	require.Equal(t, keyCount, count)
}

// Other reads must not get the buffer of a block in which an iterator waits.
func TestBufferOfAnIteratorIsNotReused(t *testing.T) {
	db := newDB(t)
	writes := shortKeys(1000)
	commit(t, db, writes...)
	db = reopen(t, db)
	var count int
	must(t, walk(t, db, Selection{Version: NewestVersion, Prefix: []byte("s")}, func(w *storage.Write) {
		require.Equal(t, writes[count], *w)
		for i := 0; count == 0 && i < 2*cachedBlocksMax; i++ {
			_, err := get(db, "s00999")
			must(t, err)
		}
		count++
	}))
	require.Len(t, writes, count)
}

// requireNoCompactionCommits starts a compaction of all tables, which must make the database fail and change nothing.
func requireNoCompactionCommits(t *testing.T, db *DB) {
	manifest := filepath.Join(db.opts.Dir, ManifestFileName)
	before, err := os.ReadFile(manifest)
	must(t, err)
	require.False(t, db.Flatten(never))
	require.ErrorIs(t, db.Err(), storage.ErrDamaged)
	var after []byte
	poll.Until(t, "the end of the compaction", func() (any, bool) {
		isParked := db.guard.parkedCount.Load() > 0
		after, err = os.ReadFile(manifest)
		return nil, isParked || !bytes.Equal(before, after)
	})
	must(t, err)
	require.Equal(t, before, after, "violation of integrity: the damaged table was replaced")
}

// A compaction would give what it has read a new and valid checksum.
func TestNoCompactionCopiesADamagedBlock(t *testing.T) {
	for name, damage := range blockDamages {
		t.Run(name, func(t *testing.T) {
			db := addOverlappingLevel(t, dbWithOneTable(t))
			damageBlockOfC(t, db, damage)
			requireNoCompactionCommits(t, db)
		})
	}
}

// If no input has a readable first block, the compaction builds no table, and would still delete its inputs.
func TestNoCompactionCommitsWithoutReadingItsInputs(t *testing.T) {
	db := addOverlappingLevel(t, dbWithOneTable(t))
	for _, id := range db.TableIDs() {
		changeTable(t, db, id, func(content []byte, _ tableEnd) { clear(content) })
	}
	requireNoCompactionCommits(t, db)
}

func TestConcurrentReadersShareTheCache(t *testing.T) {
	db := dbWithOneTable(t)
	var readers sync.WaitGroup
	for _, key := range blockKeys {
		readers.Go(func() {
			for range 2 * cachedBlocksMax {
				if value, err := get(db, key); err != nil || !bytes.Equal(value, blockValue) {
					t.Errorf("violation of integrity: key %s has %d bytes, %v", key, len(value), err)
				}
			}
		})
	}
	fillLevelZero(t, db, 2)
	db.Flatten(never)
	readers.Wait()
	var cachedCount int
	db.private.cacheItems.(interface{ IterValues(func(*table.Block) bool) }).IterValues(func(*table.Block) bool {
		cachedCount++
		return false
	})
	require.Equal(t, cachedBlocksMax+1, cachedCount, "violation of boundedness: blocks stay in the cache")
}
