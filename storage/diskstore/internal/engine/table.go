package engine

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"

	"github.com/dgraph-io/badger/v4/fb"

	"github.com/epaxos/epaxos/storage"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// This file reads and verifies the files of tables. All lengths and counts in them have four bytes.
//
//	table     blocks, index, length of the index, checksum of the index, length of that checksum
//	block     entries, offset of each entry, number of entries, checksum of all that, length of that checksum
//	entry     bytes that its key shares with the block's first key (2 bytes), further bytes of the key (2), these, value
//	index     a flatbuffer with the filter, and with the position and the first key of each block

const (
	// tableTrailerBytesMax is an upper bound for the bytes after the index of a table: a checksum and two lengths.
	tableTrailerBytesMax = 32
	entryHeaderBytes     = 4
	blockLocationBytes   = 12 // the memory for a blockLocation
)

// tableEnd is the verified index of a table, and what we take from it.
type tableEnd struct {
	index         *fb.TableIndex
	indexChecksum uint32
	blocks        blockList
	firstKeys     keySizes // of all blocks
	firstKey      []byte
	maxVersion    uint64
}

// blockList locates the blocks of a table.
type blockList []blockLocation

type blockLocation struct {
	from, bytes uint32
	// keyChecksum is that of the first key. The block's own checksum would also fit if the disk returned another block.
	keyChecksum uint32
}

// blockContent is a verified block.
type blockContent struct{ entries, offsets []byte }

// readTableEnd verifies the index and the last block of a table, which are what Badger reads when it opens the table.
func readTableEnd(path string) (end tableEnd, err error) {
	err = withTableFile(path, func(file io.ReaderAt, size int64) error {
		if end, err = readIndex(file, size); err == nil {
			_, err = end.blocks.read(file, len(end.blocks)-1, nil)
		}
		return err
	})
	if err != nil {
		return tableEnd{}, err
	}
	return end, nil
}

// verifyTable verifies the index and all blocks of a table, and returns its size.
func verifyTable(path string) (tableBytes int64, err error) {
	err = withTableFile(path, func(file io.ReaderAt, size int64) error {
		tableBytes = size
		return verifyTableContent(file, size)
	})
	return tableBytes, err
}

func verifyTableContent(file io.ReaderAt, size int64) error {
	end, err := readIndex(file, size)
	buffer := make([]byte, min(size, blockBytesMax))
	for i := 0; i < len(end.blocks) && err == nil; i++ {
		_, err = end.blocks.read(file, i, buffer)
	}
	return err
}

func withTableFile(path string, read func(file io.ReaderAt, size int64) error) error {
	file, err := os.Open(path)
	if err != nil {
		return tableReadError(err)
	}
	defer file.Close() // read only
	info, err := file.Stat()
	if err != nil {
		return tableReadError(err)
	}
	return read(file, info.Size())
}

// readIndex reads and verifies the index of a table. The table has at least one block if there is no error.
func readIndex(file io.ReaderAt, size int64) (end tableEnd, err error) {
	trailer, err := readAt(file, max(size-tableTrailerBytesMax, 0), min(size, tableTrailerBytesMax), nil)
	if err != nil {
		return end, err
	}
	beforeSum, sum, ok := cutLastField(trailer, 1)
	if !ok || len(beforeSum) < 4 {
		return end, fmt.Errorf("%w: it is cut short", storage.ErrDamaged)
	}
	indexBytes := int64(binary.BigEndian.Uint32(beforeSum[len(beforeSum)-4:]))
	indexStart := size - int64(4+len(sum)+4) - indexBytes
	if indexStart < 0 {
		return end, fmt.Errorf("%w: the index is longer than the file", storage.ErrDamaged)
	}
	encoded, err := readAt(file, indexStart, indexBytes, nil)
	if err != nil {
		return end, err
	}
	if !checksumMatches(encoded, sum) {
		return end, fmt.Errorf("%w: the index does not fit its checksum", storage.ErrDamaged)
	}
	err = catchPanic("read the index", func() error { return end.parseIndex(encoded, indexStart) })
	return end, err
}

// parseIndex decodes an index, whose blocks must follow each other and fill the table's first blocksBytes.
func (end *tableEnd) parseIndex(encoded []byte, blocksBytes int64) error {
	end.index = fb.GetRootAsTableIndex(encoded, 0)
	end.indexChecksum = crc32.Checksum(encoded, castagnoli)
	end.maxVersion = end.index.MaxVersion()
	count := end.index.OffsetsLength()
	if count == 0 || count > len(encoded)/4 {
		return fmt.Errorf("%w: the index has %d blocks", storage.ErrDamaged, count)
	}
	end.blocks = make(blockList, count)
	var entry fb.BlockOffset
	var next int64
	for i := range end.blocks {
		end.index.Offsets(&entry, i)
		key := entry.KeyBytes()
		if int64(entry.Offset()) != next || next+int64(entry.Len()) > blocksBytes {
			return fmt.Errorf("%w: block %d is not where it must be", storage.ErrDamaged, i)
		}
		if i == 0 {
			end.firstKey = key
		}
		end.blocks[i] = blockLocation{entry.Offset(), entry.Len(), crc32.Checksum(key, castagnoli)}
		end.firstKeys.addKey(key, int(entry.Len()))
		next += int64(entry.Len())
	}
	return nil
}

// read reads and verifies a block. It uses the buffer if the block fits into it.
func (blocks blockList) read(file io.ReaderAt, number int, buffer []byte) (content blockContent, err error) {
	if number >= len(blocks) {
		return content, fmt.Errorf("%w: the index has no block %d", storage.ErrDamaged, number)
	}
	at := blocks[number]
	data, err := readAt(file, int64(at.from), int64(at.bytes), buffer)
	if err != nil {
		return content, err
	}
	data, sum, ok := cutLastField(data, 1)
	if !ok || !checksumMatches(data, sum) {
		return content, fmt.Errorf("%w: block %d does not fit its checksum", storage.ErrDamaged, number)
	}
	content.entries, content.offsets, ok = cutLastField(data, 4)
	if !ok || crc32.Checksum(content.firstKey(), castagnoli) != at.keyChecksum {
		return content, fmt.Errorf("%w: block %d does not begin with its key", storage.ErrDamaged, number)
	}
	return content, nil
}

// firstKey returns the key of the first entry, or nil.
func (c blockContent) firstKey() []byte {
	if len(c.entries) < entryHeaderBytes {
		return nil
	}
	keyBytes := int(binary.NativeEndian.Uint16(c.entries[2:]))
	return c.entries[entryHeaderBytes:min(entryHeaderBytes+keyBytes, len(c.entries))]
}

// verifyIndexKey verifies the key of a block in an index that may be damaged. That is enough to make a search right,
// whatever other keys it has seen. A binary search only ends at a block after it has found this block's key low enough,
// and the next block's key too high. If the wanted key is beyond the block, Badger also reads the next block.
func (blocks blockList) verifyIndexKey(index *fb.TableIndex, number int) error {
	return catchPanic("read the index", func() error {
		var entry fb.BlockOffset
		if !index.Offsets(&entry, number) || crc32.Checksum(entry.KeyBytes(), castagnoli) != blocks[number].keyChecksum {
			return fmt.Errorf("%w: the index has a wrong key for block %d", storage.ErrDamaged, number)
		}
		return nil
	})
}

// readAt reads a part of a file, into the buffer if the part fits.
func readAt(file io.ReaderAt, from, size int64, buffer []byte) ([]byte, error) {
	if size > int64(len(buffer)) {
		buffer = make([]byte, size)
	}
	data := buffer[:size]
	if _, err := file.ReadAt(data, from); err != nil {
		return nil, tableReadError(err)
	}
	return data, nil
}

// tableReadError describes an error of the operating system. Only a file that is missing or too short is damage.
func tableReadError(err error) error {
	switch {
	case errors.Is(err, os.ErrNotExist):
		return fmt.Errorf("%w: the file is missing: %w", storage.ErrDamaged, err)
	case errors.Is(err, io.EOF):
		return fmt.Errorf("%w: it is cut short", storage.ErrDamaged)
	}
	return fmt.Errorf("storage: %w", err)
}

// cutLastField splits off the last field of b. The last four bytes of b are the number of the field's elements.
func cutLastField(b []byte, elementBytes uint64) (rest, field []byte, ok bool) {
	if len(b) < 4 {
		return nil, nil, false
	}
	end := len(b) - 4
	size := uint64(binary.BigEndian.Uint32(b[end:])) * elementBytes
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
	var buffer [1 + binary.MaxVarintLen32]byte
	return bytes.Equal(encoded, binary.AppendUvarint(append(buffer[:0], 2<<3), uint64(sum)))
}
