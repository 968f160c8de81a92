package engine

import (
	"encoding/binary"
	"sync"
	"sync/atomic"

	"github.com/dgraph-io/badger/v4/table"
)

// This file reads the blocks of all tables for Badger, so that no lookup, iterator or compaction sees a damaged one
// (decision "Every read is verified").
//
// Badger would read a block from a mapped file, whose pages can come from the disk again at any time. Its option to
// verify blocks takes a damaged block for the end of the table, and tells nobody. But Badger asks its block cache
// first, and the cache calls a hash function with the ID of the table and the number of the block. We replace that
// function:
//
//  1. It reads the block into the heap, with pread. So the block cannot change after its check, and a lookup reads only
//     this block from the disk. The kernel still reads ahead for scans and compactions, whose reads are consecutive.
//  2. It verifies the block.
//  3. It puts the block into the cache under a new hash, and returns that hash. The cache then finds the block.
//
// If the block is damaged or unreadable, the database fails, and Badger gets an empty block instead. Badger then misses
// keys, so each result must be checked against that failure before it is used. DB.checkRead and Iterator.Walk do that
// for reads, and the compactionGuard does it before a compaction writes or commits anything.

// The hashes under which the cache has no block and an empty block. Those of other blocks count up from there.
const (
	hashOfNoBlock = iota
	hashOfEmptyBlock
)

// blockReader is safe for concurrent use.
type blockReader struct {
	private  *privateFields
	tables   *tableCatalog
	fail     func(error)
	lastHash atomic.Uint64
	cached   chan cachedBlock // the oldest comes first
	buffers  sync.Pool        // of *blockBuffer; a new one for each block would keep the garbage collector busy
}

type blockBuffer [blockBytesMax]byte

// cachedBlock is a block that we have put into the cache. The zero value stands for none.
type cachedBlock struct {
	hash   uint64
	block  *table.Block
	buffer *blockBuffer
}

// installBlockReader makes Badger read all blocks through a blockReader. fail is called if a block cannot be read.
func installBlockReader(private *privateFields, tables *tableCatalog, fail func(error)) {
	private.cacheBlock(hashOfEmptyBlock, blockContent{})
	r := &blockReader{private: private, tables: tables, fail: fail, cached: make(chan cachedBlock, cachedBlocksMax)}
	for range cachedBlocksMax {
		r.cached <- cachedBlock{}
	}
	r.buffers.New = func() any { return new(blockBuffer) }
	r.lastHash.Store(hashOfEmptyBlock)
	private.setCacheHash(r.hash)
}

// hash is the hash function of the cache, which needs no second hash because ours are unique.
func (r *blockReader) hash(cacheKey []byte) (hash, conflictHash uint64) {
	r.lastHash.Load() // a flush may be running since before installBlockReader, and must see the fields that it has set
	tableID, number := binary.BigEndian.Uint32(cacheKey), binary.BigEndian.Uint32(cacheKey[4:])
	return r.hashOfBlock(uint64(tableID), int(number)), 0
}

// hashOfBlock returns the hash under which the cache has a block. Badger also asks for the last block of a table that
// it has just written, and for each block of a table that it deletes.
func (r *blockReader) hashOfBlock(tableID uint64, number int) (hash uint64) {
	t, opened := r.tables.find(tableID)
	switch {
	case opened == nil: // the table is new, and find has verified its last block
		return hashOfNoBlock
	case r.private.isBeingDeleted(opened):
		if number == len(t.blocks)-1 {
			r.tables.forget(tableID)
		}
		return hashOfNoBlock
	}
	buffer := r.buffers.Get().(*blockBuffer)
	content, err := t.blocks.read(opened.Fd, number, buffer[:])
	if err == nil && t.index == nil {
		err = t.blocks.verifyIndexKey(r.private.indexOf(opened), number)
	}
	if err != nil {
		r.fail(tableError(tableID, err))
		return hashOfEmptyBlock
	}
	return r.handOver(content, buffer)
}

// handOver puts a block into the cache, where it stays until cachedBlocksMax more have been read. The cache looks for
// the block as soon as we return. If this goroutine is interrupted for that long, Badger reads the mapped pages, which
// we have just verified.
func (r *blockReader) handOver(content blockContent, buffer *blockBuffer) (hash uint64) {
	if oldest := <-r.cached; oldest.block != nil && r.private.evictBlock(oldest.hash, oldest.block) {
		r.buffers.Put(oldest.buffer)
	}
	hash = r.lastHash.Add(1)
	r.cached <- cachedBlock{hash: hash, block: r.private.cacheBlock(hash, content), buffer: buffer}
	return hash
}
