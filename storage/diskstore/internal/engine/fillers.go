package engine

import (
	"bytes"
	"crypto/rand"
	"slices"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/y"

	"github.com/epaxos/epaxos/storage"
)

// A compaction moves deleted keys and old versions to the last level if a readable version still needs them. Badger
// only rewrites a table there when later writes overlap it, which may never happen, and has no call that rewrites one.
// So the caller commits fillers next to the keys of these tables (decision "Fillers and padding").
//
// A filler is the deletion of a random key. It has a large value, because Badger only compacts a level when it is full.

// fillerCursor is the progress of Fillers.
type fillerCursor struct {
	dueBytes           int64  // bytes of old tables that are due for fillers; negative after a large table
	writtenBytes       int64  // written since the last step
	lastFilledTableKey []byte // the first key of the last table that has got fillers
}

// NoteWritesForFillers must be called with the size of the writes that can turn data into garbage. Fillers keep pace
// with them.
func (db *DB) NoteWritesForFillers(bytes int) {
	db.fillers.dueBytes += oldBytesPerWrittenByte * int64(bytes)
	db.fillers.writtenBytes += int64(bytes)
}

// Fillers returns the deletions that make Badger rewrite the next old tables, if these exceed toleratedBytes in all. A
// table is old if it is in the last level, begins with a key that has the prefix, and has no version above floor.
//
// There is a step after each memory table that is written, and usually the result is empty. After a large change, or
// while compactions lag, the missed steps come later. The result fits into a memory table, but not into a transaction.
func (db *DB) Fillers(prefix byte, floor uint64, toleratedBytes int64) (fillers []storage.Write) {
	c, memTableBytes := &db.fillers, db.opts.MemTableBytes
	isDue := c.dueBytes >= oldBytesPerWrittenByte*memTableBytes
	mayWait := c.writtenBytes < memTablesPerStepMax*memTableBytes
	if !isDue || mayWait && db.CompactionsLag() {
		return nil
	}
	c.writtenBytes = 0
	tables, oldBytes := db.oldTables(prefix, floor, toleratedBytes)
	if oldBytes <= toleratedBytes {
		c.dueBytes = 0
		return nil
	}
	c.dueBytes = min(c.dueBytes, oldBytes) // a second round of fillers would free nothing more
	next := slices.IndexFunc(tables, func(t badger.TableInfo) bool {
		return bytes.Compare(firstKey(t), c.lastFilledTableKey) > 0
	})
	value := make([]byte, memTableBytes/fillersPerMemTable)
	coveredBytes := int64(len(value)) * tableBytesPerFillerByte // by each filler
	for _, t := range tables[max(next, 0):] {
		count := min(int(int64(t.UncompressedSize)/coveredBytes)+1, fillersPerMemTable)
		if c.dueBytes <= 0 || len(fillers)+count > fillersPerMemTable {
			break
		}
		c.lastFilledTableKey, c.dueBytes = bytes.Clone(firstKey(t)), c.dueBytes-int64(count)*coveredBytes
		for range count {
			fillers = append(fillers, storage.Write{Key: randomKeyAfter(c.lastFilledTableKey), Value: value, Delete: true})
		}
	}
	return fillers
}

// oldTables returns the old tables in the order of their keys, and their total size. It may return none if they do not
// exceed toleratedBytes.
func (db *DB) oldTables(prefix byte, floor uint64, toleratedBytes int64) (tables []badger.TableInfo, totalBytes int64) {
	levels := db.badger.Levels()
	last := levels[len(levels)-1]
	if last.Size <= toleratedBytes {
		return nil, 0 // this is the usual case, and much faster
	}
	for _, t := range db.badger.Tables() {
		if t.Level == last.Level && t.MaxVersion <= floor && t.Left[0] == prefix {
			tables, totalBytes = append(tables, t), totalBytes+int64(t.UncompressedSize)
		}
	}
	slices.SortFunc(tables, func(a, b badger.TableInfo) int { return y.CompareKeys(a.Left, b.Left) })
	return tables, totalBytes
}

func firstKey(t badger.TableInfo) []byte { return y.ParseKey(t.Left) }

// randomKeyAfter returns a key right after another one. Nobody can have written it, because it has 128 random bits.
func randomKeyAfter(key []byte) []byte {
	suffix := "\x00" + rand.Text()
	return slices.Concat(key[:min(len(key), storage.KeyBytesMax-len(suffix))], []byte(suffix))
}
