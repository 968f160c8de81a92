package engine

import (
	"fmt"
	"hash/crc32"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/dgraph-io/badger/v4/fb"
	"github.com/dgraph-io/badger/v4/table"

	"github.com/epaxos/epaxos/storage"
)

// This file keeps damage in the index of a table from becoming an answer. A damaged index sends a lookup to the wrong
// block, and a damaged filter, which is a part of the index, says that a key does not exist. Each table passes three
// stages:
//
//  1. Load. We read and verify its index: before Badger opens the database, or in the goroutine that has written the
//     table. So no reader waits for this.
//  2. Attach. When the table appears in a level, we replace Badger's mapped index with our copy. A read does that
//     before it uses its result, and a compaction before it gets its first block. Both have already searched the mapped
//     index by then, perhaps long after the load. So we also verify the mapped index once more.
//  3. Forget. Badger deletes the table.
//
// The copies must fit into a share of the memory. A table for which there is no room keeps its mapped index. Its filter
// is turned off, and blockList.verifyIndexKey checks the part of the index on which each read depends. That is
// slower, but the answers are just as right. Only Badger can crash in such an index if it is damaged, and the next
// start then reports the damage.

// tableCatalog has the verified indexes of all tables. It is safe for concurrent use.
type tableCatalog struct {
	dir           string
	indexBytesMax int64
	log           *slog.Logger
	fail          func(error)
	tables        sync.Map // a *catalogEntry for each ID

	sizesMu       sync.Mutex
	indexBytes    int64    // of the copies and the lists of blocks
	firstKeys     keySizes // of all blocks
	hasLackedRoom bool

	attachMu sync.Mutex
	private  *privateFields
	attached [][]*table.Table // the tables of each level at the last call of attachNewTables
}

// catalogEntry describes one table. If the table could not be loaded, it has no blocks.
type catalogEntry struct {
	blocks        blockList
	index         *fb.TableIndex // nil if there was no room for the copy
	indexChecksum uint32
	firstKeys     keySizes
	opened        atomic.Pointer[table.Table] // nil until the table is attached
}

func (e *catalogEntry) memoryBytes() int64 {
	bytes := len(e.blocks) * blockLocationBytes
	if e.index != nil {
		bytes += cap(e.index.Table().Bytes)
	}
	return int64(bytes)
}

// newestFlushedCommit describes the newest commit in some tables.
type newestFlushedCommit struct {
	version uint64
	commit  uint64 // see commit_numbers.go; 0 if none has a number
}

// loadListedTables loads the tables in the manifest. This verifies all that Badger reads when it opens them, which is
// about a fiftieth of their size.
func (db *DB) loadListedTables() (newest newestFlushedCommit, err error) {
	manifest, err := readManifest(db.opts, db.log)
	if err != nil {
		return newest, err
	}
	// Each lookup needs the filters of the newest tables, so these get the memory first.
	for _, id := range slices.Backward(slices.Sorted(maps.Keys(manifest.Tables))) {
		end, err := readTableEnd(table.NewFilename(id, db.opts.Dir))
		if err != nil {
			return newest, tableError(id, err)
		}
		db.tables.add(id, end)
		newest.version = max(newest.version, end.maxVersion)
		newest.commit = max(newest.commit, commitNumberOf(end.firstKey))
	}
	return newest, nil
}

// load returns the entry of a table, and first reads the table if it is new. If that fails, so does the database.
func (c *tableCatalog) load(id uint64) *catalogEntry {
	if e, found := c.tables.Load(id); found {
		return e.(*catalogEntry)
	}
	end, err := readTableEnd(table.NewFilename(id, c.dir))
	if err != nil {
		c.fail(tableError(id, err))
	}
	return c.add(id, end)
}

func (c *tableCatalog) add(id uint64, end tableEnd) *catalogEntry {
	e := &catalogEntry{blocks: end.blocks, index: end.index, indexChecksum: end.indexChecksum, firstKeys: end.firstKeys}
	c.sizesMu.Lock()
	defer c.sizesMu.Unlock()
	if c.indexBytes+e.memoryBytes() > c.indexBytesMax {
		e.index = nil
		if !c.hasLackedRoom {
			c.log.Warn("the indexes of the database need more than their share of the memory, so reads and writes are "+
				"slower; raise limits.memory", "share_bytes", c.indexBytesMax)
		}
		c.hasLackedRoom = true
	}
	if other, found := c.tables.LoadOrStore(id, e); found {
		return other.(*catalogEntry)
	}
	c.indexBytes += e.memoryBytes()
	c.firstKeys.add(e.firstKeys)
	return e
}

// find returns the entry of a table, and Badger's table. That is nil until it has entered a level.
func (c *tableCatalog) find(id uint64) (*catalogEntry, *table.Table) {
	e := c.load(id)
	if e.opened.Load() == nil {
		c.attachNewTables()
	}
	return e, e.opened.Load()
}

// attachTo attaches the tables that Badger has opened. It must be called once, before attachNewTables and find.
func (c *tableCatalog) attachTo(private *privateFields) {
	c.private = private
	c.attached = make([][]*table.Table, len(private.levels))
	c.attachNewTables()
}

// attachNewTables attaches the tables that have entered a level. No table leaves its level before that, because the
// compaction that replaces it reads it first.
func (c *tableCatalog) attachNewTables() {
	c.attachMu.Lock()
	defer c.attachMu.Unlock()
	for level, before := range c.attached {
		c.private.readLevel(level, func(now []*table.Table) {
			// Badger either appends to the slice or allocates a new one.
			if len(now) == len(before) && (len(now) == 0 || &now[0] == &before[0]) {
				return
			}
			for _, t := range now {
				c.attach(t)
			}
			c.attached[level] = now
		})
	}
}

func (c *tableCatalog) attach(t *table.Table) {
	e := c.load(t.ID())
	if e.opened.Load() != nil {
		return
	}
	if mapped := c.private.indexOf(t).Table().Bytes; crc32.Checksum(mapped, castagnoli) != e.indexChecksum {
		c.fail(tableError(t.ID(), fmt.Errorf("%w: the index has changed since it was verified", storage.ErrDamaged)))
	}
	if e.index != nil {
		c.private.replaceIndex(t, e.index)
	} else {
		c.private.disableFilter(t)
	}
	e.opened.Store(t)
}

// forget removes a table that Badger deletes.
func (c *tableCatalog) forget(id uint64) {
	c.sizesMu.Lock()
	defer c.sizesMu.Unlock()
	if e, found := c.tables.LoadAndDelete(id); found {
		c.indexBytes -= e.(*catalogEntry).memoryBytes()
		c.firstKeys.subtract(e.(*catalogEntry).firstKeys)
	}
}

// sizes returns the memory that the catalog takes, and the sizes of the keys in the indexes of all tables.
func (c *tableCatalog) sizes() (indexBytes int64, firstKeys keySizes) {
	c.sizesMu.Lock()
	defer c.sizesMu.Unlock()
	return c.indexBytes, c.firstKeys
}

func tableError(id uint64, err error) error {
	return fmt.Errorf("table %s: %w", table.IDToFilename(id), err)
}
