package engine

import "github.com/epaxos/epaxos/storage"

// This file keeps a long run of ascending keys from taking a time that grows with the square of its length.
//
// Each commit also writes a few keys that come before all others, such as its number. A table with these and some of
// the newest keys overlaps everything that was written before, so its compaction rewrites the whole next level. We
// cannot ask Badger to end a table between the two. But it ends one that is full, so we fill it with deletions.

const (
	// Two deletions with this much padding fill a table of the base level, which ends at 95 % of 2 MiB. The second must be
	// the one that fills it, so each is almost as large as a value can be.
	tableEndPaddingBytes = 1_040_000
	// TableEndIntervalBytes is after how many bytes a table end must be written again, so that each compaction of level 0
	// has one.
	TableEndIntervalBytes = 16 << 20
)

// TableEnd returns deletions that end a table of the base level before the keys with a prefix. They need several
// commits. Their keys begin with the byte before the prefix, and must never exist. There are none if the memory tables
// are too small for them.
func (db *DB) TableEnd(prefix byte) []storage.Write {
	if storage.BatchBytesMax(db.opts.MemTableBytes) < 1<<20 {
		return nil
	}
	padding := make([]byte, tableEndPaddingBytes)
	return []storage.Write{
		{Key: []byte{prefix - 1, 1}, Delete: true, Value: padding},
		{Key: []byte{prefix - 1, 2}, Delete: true, Value: padding},
		{Key: []byte{prefix - 1, 3}, Delete: true}, // Badger only counts a block when the next one begins
	}
}
