package engine

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"path/filepath"
	"reflect"
	"runtime/debug"
	"sync"
	"sync/atomic"

	"github.com/dgraph-io/badger/v4/fb"
	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/ristretto/v2"
)

// This file verifies each block of the tables that a start has found, just before Badger first reads it. So a start
// need not read the tables, and yet no lookup, iterator or compaction sees a damaged block (decision "A start reads no
// tables").
//
// Badger has an option for this, but takes a damaged block for the end of its table. It has no hook either. However, it
// asks its block cache before it reads a block, and a cache calls a hash function of our choice with the ID of the
// table and the index of the block. So these tables get a cache that stores nothing, and whose hash function is the
// check.

// blockChecker knows which blocks have been verified. It is safe for concurrent use.
type blockChecker struct {
	tables          map[uint32]uncheckedTable // by ID; never changed after newBlockChecker
	cache           *ristretto.Cache[[]byte, *table.Block]
	isCacheDisabled *atomic.Bool // while it is set, the cache returns without calling the hash function
	fail            func(error)

	closeOnce sync.Once
}

// uncheckedTable is a table of an earlier run. Its slices are mapped, so they are only valid while Badger uses it.
type uncheckedTable struct {
	name     string
	data     []byte
	index    *fb.TableIndex
	verified []atomic.Bool // for each block
}

// newBlockChecker makes Badger report its reads of some tables, whose indexes must have been verified. Nobody may be
// reading them yet. fail is called for a damaged block. The caller must call close after it has closed Badger.
func newBlockChecker(tables []*table.Table, fail func(error)) (c *blockChecker, err error) {
	defer catchMissingField(&err)
	c = &blockChecker{tables: make(map[uint32]uncheckedTable, len(tables)), fail: fail}
	c.cache, err = ristretto.NewCache(&ristretto.Config[[]byte, *table.Block]{
		NumCounters: 1,
		MaxCost:     1, // no block fits
		BufferItems: 64,
		KeyToHash:   c.beforeRead,
	})
	if err != nil {
		return nil, err
	}
	c.isCacheDisabled = privateField[atomic.Bool](reflect.ValueOf(c.cache).Elem(), "isClosed")
	for _, t := range tables {
		fields := reflect.ValueOf(t).Elem()
		index := *privateField[*fb.TableIndex](fields, "_index")
		c.tables[uint32(t.ID())] = uncheckedTable{
			name:     filepath.Base(t.Filename()),
			data:     t.Data,
			index:    index,
			verified: make([]atomic.Bool, index.OffsetsLength()),
		}
		options := *privateField[*table.Options](fields, "opt") // each table has its own
		options.BlockCache = c.cache
	}
	return c, nil
}

// beforeRead is the hash function of the cache. It only returns if the block is intact.
func (c *blockChecker) beforeRead(cacheKey []byte) (hash, conflictHash uint64) {
	t := c.tables[binary.BigEndian.Uint32(cacheKey)]
	block := int(binary.BigEndian.Uint32(cacheKey[4:]))
	if t.verified[block].Load() {
		return 0, 0
	}
	if err := verifyBlock(t.data, t.index, block); err != nil {
		err = fmt.Errorf("table %s: %w", t.name, err)
		c.fail(err)
		abandonRead(err)
	}
	t.verified[block].Store(true)
	return 0, 0
}

// abandonRead keeps Badger from continuing with a damaged block, and never returns. A read of ours ends with the error.
// In a compaction, a panic would end the process before it could say why, so that goroutine waits forever.
func abandonRead(err error) {
	if bytes.Contains(debug.Stack(), []byte("engine.catchPanic(")) {
		panic(err)
	}
	select {}
}

func (c *blockChecker) tableIDs() (ids []uint64) {
	for id := range c.tables {
		ids = append(ids, uint64(id))
	}
	return ids
}

// disableChecks ends the checks, once all tables have been verified in another way.
func (c *blockChecker) disableChecks() { c.isCacheDisabled.Store(true) }

// close ends the goroutines of the cache. It may be called several times.
func (c *blockChecker) close() {
	c.closeOnce.Do(func() {
		c.isCacheDisabled.Store(false) // otherwise, the cache would take itself for closed
		c.cache.Close()
	})
}
