package diskstore

import (
	"bytes"
	"crypto/rand"
	"slices"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/y"

	"github.com/epaxos/epaxos/storage"
)

// A compaction moves deleted keys and old versions to the last level if a pinned or kept state still needs them. Badger
// only rewrites a table there when later writes overlap it, which may never happen, and has no call that rewrites one.
// So we write fillers next to the keys of these tables (docs/decisions/0067).
//
// A filler is an entry that has already expired, with a random key. Readers see the deletion of a key that never
// existed. It has a large value, because Badger only compacts a level when it is full.

const (
	// tableBytesPerFillerByte decides how much of the last level the compaction of a table with fillers rewrites.
	tableBytesPerFillerByte = 16
	// rewriteFactor is how many bytes of old tables get fillers for each written byte. At least half of them are
	// replaced data, so it is freed faster than it is written.
	rewriteFactor = 3
	// memTablesPerStepMax is how much is written between two steps while compactions are behind. A step can cover
	// tableBytesPerFillerByte memory tables, so this still keeps up with rewriteFactor.
	memTablesPerStepMax = 4
	// fillersPerMemTable is the number of fillers that fit into a memory table, and the limit for one step.
	fillersPerMemTable = 128
	// fillerBytesPerEntry is how much of a filler a scan skips in the time for a short entry.
	fillerBytesPerEntry = 4 << 10
)

// lastLevelCursor is the progress of collectLastLevel.
type lastLevelCursor struct {
	dueBytes     int64  // how much of the old tables may get fillers; negative after a large table
	writtenBytes int64  // written since the last step
	after        []byte // the first key of the last table that has got fillers
}

// noteWritten must be called for the writes that can replace data, including those that are staged or merged.
func (c *lastLevelCursor) noteWritten(bytes int) {
	c.dueBytes += rewriteFactor * int64(bytes)
	c.writtenBytes += int64(bytes)
}

// collectLastLevel makes Badger rewrite the next old tables if more than half of their data has been replaced or
// deleted. It takes a step after each memory table that is written. After a large change, or if compactions are behind,
// it takes the missed steps later. Like collectValues, it writes in the version of the group that was just saved.
func (s *Store) collectLastLevel(number uint64) error {
	c, memTableBytes := &s.lastLevel, s.opts.MemTableBytes
	if c.dueBytes < rewriteFactor*memTableBytes ||
		c.writtenBytes < memTablesPerStepMax*memTableBytes && s.CompactionsLag() {
		return nil
	}
	c.writtenBytes = 0
	tables, oldBytes := s.oldTables()
	if oldBytes <= s.tableBytesTolerated() || s.checkSpace(s.opts.FreeReserveBytes, int(memTableBytes)) != nil {
		c.dueBytes = 0
		return nil
	}
	c.dueBytes = min(c.dueBytes, oldBytes) // a second round of fillers would free nothing more
	next := slices.IndexFunc(tables, func(t badger.TableInfo) bool { return bytes.Compare(firstKey(t), c.after) > 0 })
	value := make([]byte, memTableBytes/fillersPerMemTable)
	coveredBytes := int64(len(value)) * tableBytesPerFillerByte // by each filler
	var fillers []*badger.Entry
	for _, t := range tables[max(next, 0):] {
		count := min(int(int64(t.UncompressedSize)/coveredBytes)+1, fillersPerMemTable)
		if c.dueBytes <= 0 || len(fillers)+count > fillersPerMemTable {
			break
		}
		c.after, c.dueBytes = bytes.Clone(firstKey(t)), c.dueBytes-int64(count)*coveredBytes
		for range count {
			fillers = append(fillers, newFiller(c.after, value))
		}
	}
	return s.commitFillers(number, fillers...)
}

// oldTables returns the tables of the last level that are older than all readable states, in the order of their keys,
// and their total size.
func (s *Store) oldTables() (tables []badger.TableInfo, totalBytes int64) {
	levels := s.db.Levels()
	last, floor := levels[len(levels)-1], lastVersion(s.retention.Floor())
	if last.Size <= s.tableBytesTolerated() {
		return nil, 0 // this is the usual case, and much faster
	}
	for _, t := range s.db.Tables() {
		if t.Level == last.Level && t.MaxVersion <= floor && t.Left[0] == prefixState {
			tables, totalBytes = append(tables, t), totalBytes+int64(t.UncompressedSize)
		}
	}
	slices.SortFunc(tables, func(a, b badger.TableInfo) int { return y.CompareKeys(a.Left, b.Left) })
	return tables, totalBytes
}

func firstKey(t badger.TableInfo) []byte { return y.ParseKey(t.Left) }

// newFiller returns a filler right after a stored key. Nobody can have written its key, which has 128 random bits.
func newFiller(after, value []byte) *badger.Entry {
	suffix := "\x00" + rand.Text()
	after = after[:min(len(after), storage.KeyBytesMax-len(suffix))]
	return &badger.Entry{Key: slices.Concat(after, []byte(suffix)), Value: value, ExpiresAt: 1}
}

func (s *Store) commitFillers(number uint64, fillers ...*badger.Entry) error {
	for len(fillers) > 0 {
		err := s.transactAt(lastVersion(number), nil, func(w *txnWriter) error {
			for room := s.BatchBytesMax() / 2; room > 0 && len(fillers) > 0; fillers = fillers[1:] {
				room -= len(fillers[0].Key) + len(fillers[0].Value)
				if err := w.txn.SetEntry(fillers[0]); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
