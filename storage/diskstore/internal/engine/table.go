package engine

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"path/filepath"
	"slices"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/fb"
	"github.com/dgraph-io/badger/v4/table"

	"github.com/epaxos/epaxos/storage"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// This file verifies tables. Badger ignores one with a damaged index, and treats a damaged block as the end of its
// table. Without these checks, keys could disappear, or old values could return, without an error.
//
// A table consists of blocks, the index, the length of the index (4 bytes), the checksum of the index, and the length
// of this checksum (4 bytes). A block consists of entries, their checksum, and the length of the checksum (4 bytes).

// newestFlushedCommit describes the newest commit in some tables.
type newestFlushedCommit struct {
	version uint64
	commit  uint64 // see commit_numbers.go; 0 if none has a number
}

// verifyTableEnds verifies what Badger reads when it opens the tables in its manifest: the index and the last block of
// each. That is about a hundredth of their size.
func verifyTableEnds(o Options, log badger.Logger) (newest newestFlushedCommit, err error) {
	manifest, err := readManifest(o, log)
	if err != nil {
		return newest, err
	}
	var reader tableEndReader
	for _, id := range slices.Sorted(maps.Keys(manifest.Tables)) {
		path := table.NewFilename(id, o.Dir)
		marks, err := reader.verify(path)
		if err != nil {
			return newest, fmt.Errorf("table %s: %w", filepath.Base(path), err)
		}
		newest.version = max(newest.version, marks.version)
		newest.commit = max(newest.commit, marks.commit)
	}
	return newest, nil
}

// tableEndReader reads the ends of tables, one after another, into the same buffer.
type tableEndReader struct {
	file   *os.File
	size   int64
	buffer []byte
}

// tableTrailerBytesMax is an upper bound for the bytes after the index of a table: a checksum and two lengths.
const tableTrailerBytesMax = 32

// verify verifies the index and the last block of a table.
func (r *tableEndReader) verify(path string) (marks newestFlushedCommit, err error) {
	if r.file, err = os.Open(path); err != nil {
		return marks, tableReadError(err)
	}
	defer r.file.Close() // read only
	info, err := r.file.Stat()
	if err != nil {
		return marks, tableReadError(err)
	}
	r.size = info.Size()
	index, err := r.readIndex()
	if err != nil {
		return marks, err
	}
	var block fb.BlockOffset
	var lastBlock int
	var from, size int64
	err = catchPanic("read the index", func() error {
		lastBlock = index.OffsetsLength() - 1
		if lastBlock < 0 {
			return fmt.Errorf("%w: it has no blocks", storage.ErrDamaged)
		}
		index.Offsets(&block, 0)
		marks = newestFlushedCommit{version: index.MaxVersion(), commit: commitNumberOf(block.KeyBytes())}
		index.Offsets(&block, lastBlock)
		from, size = int64(block.Offset()), int64(block.Len())
		return nil
	})
	if err != nil {
		return marks, err
	}
	data, err := r.read(from, size)
	if err != nil {
		return marks, err
	}
	return marks, verifyBlockData(data, lastBlock)
}

// readIndex returns the verified index, which is valid until the next read.
func (r *tableEndReader) readIndex() (*fb.TableIndex, error) {
	trailer, err := r.readLast(tableTrailerBytesMax)
	if err != nil {
		return nil, err
	}
	beforeSum, _, ok := cutLastField(trailer)
	if !ok || len(beforeSum) < 4 {
		return nil, fmt.Errorf("%w: it is cut short", storage.ErrDamaged)
	}
	indexBytes := binary.BigEndian.Uint32(beforeSum[len(beforeSum)-4:])
	end, err := r.readLast(int64(indexBytes) + tableTrailerBytesMax)
	if err != nil {
		return nil, err
	}
	_, index, err := cutIndex(end)
	return index, err
}

// readLast reads the last bytes of the file, or all if it has fewer.
func (r *tableEndReader) readLast(bytes int64) ([]byte, error) {
	bytes = min(bytes, r.size)
	return r.read(r.size-bytes, bytes)
}

func (r *tableEndReader) read(from, bytes int64) ([]byte, error) {
	if from+bytes > r.size {
		return nil, fmt.Errorf("%w: a block is outside of the file", storage.ErrDamaged)
	}
	r.buffer = slices.Grow(r.buffer[:0], int(bytes))[:bytes]
	if _, err := r.file.ReadAt(r.buffer, from); err != nil {
		return nil, tableReadError(err)
	}
	return r.buffer, nil
}

// tableReadError describes an error of the operating system. Only a missing file is damage.
func tableReadError(err error) error {
	if errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%w: the file is missing: %w", storage.ErrDamaged, err)
	}
	return fmt.Errorf("storage: verify: %w", err)
}

// verifyTable verifies a table and returns its content.
func verifyTable(path string) ([]byte, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, tableReadError(err)
	}
	return data, verifyTableData(data)
}

// verifyTableData verifies the index of a table, and each block in the index.
func verifyTableData(data []byte) error {
	blocks, index, err := cutIndex(data)
	if err != nil {
		return err
	}
	return catchPanic("read the index", func() error {
		for i := range index.OffsetsLength() {
			if err := verifyBlock(blocks, index, i); err != nil {
				return err
			}
		}
		return nil
	})
}

// cutIndex splits the verified index off a table, or off its end.
func cutIndex(data []byte) (blocks []byte, index *fb.TableIndex, err error) {
	rest, sum, ok := cutLastField(data)
	if !ok {
		return nil, nil, fmt.Errorf("%w: it is cut short", storage.ErrDamaged)
	}
	blocks, encoded, ok := cutLastField(rest)
	if !ok || !checksumMatches(encoded, sum) {
		return nil, nil, fmt.Errorf("%w: the index does not fit its checksum", storage.ErrDamaged)
	}
	err = catchPanic("read the index", func() error {
		index = fb.GetRootAsTableIndex(encoded, 0)
		return nil
	})
	return blocks, index, err
}

// verifyBlock verifies block i of a table that begins with blocks.
func verifyBlock(blocks []byte, index *fb.TableIndex, i int) error {
	var at fb.BlockOffset
	if !index.Offsets(&at, i) {
		return fmt.Errorf("%w: the index has no block %d", storage.ErrDamaged, i)
	}
	from, size := uint64(at.Offset()), uint64(at.Len())
	if from+size > uint64(len(blocks)) {
		return fmt.Errorf("%w: block %d is outside of the file", storage.ErrDamaged, i)
	}
	return verifyBlockData(blocks[from:from+size], i)
}

func verifyBlockData(block []byte, i int) error {
	entries, sum, ok := cutLastField(block)
	if !ok || !checksumMatches(entries, sum) {
		return fmt.Errorf("%w: block %d does not fit its checksum", storage.ErrDamaged, i)
	}
	return nil
}

// cutLastField splits off the last field of b. The last four bytes contain its length.
func cutLastField(b []byte) (rest, field []byte, ok bool) {
	if len(b) < 4 {
		return nil, nil, false
	}
	end := len(b) - 4
	size := uint64(binary.BigEndian.Uint32(b[end:]))
	if size > uint64(end) {
		return nil, nil, false
	}
	start := end - int(size)
	return b[:start], b[start:end], true
}

// checksumMatches compares the CRC-32C of data with Badger's encoding: field 2 of a protocol buffer, or nothing if it
// is 0.
func checksumMatches(data, encoded []byte) bool {
	sum := crc32.Checksum(data, castagnoli)
	if sum == 0 {
		return len(encoded) == 0
	}
	return bytes.Equal(encoded, binary.AppendUvarint([]byte{2 << 3}, uint64(sum)))
}
