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

// verifyTables verifies every table in Badger's manifest. Badger ignores tables with a damaged index, and treats a
// damaged block as the end of its table. Without this check, keys could disappear, or old values could return, without
// an error. It returns the highest version in the tables.
func verifyTables(o Options, log badger.Logger) (newest uint64, err error) {
	manifest, err := readManifest(o, log)
	if err != nil {
		return 0, err
	}
	for _, id := range slices.Sorted(maps.Keys(manifest.Tables)) {
		path := table.NewFilename(id, o.Dir)
		data, err := verifyTable(path)
		if err != nil {
			return 0, fmt.Errorf("table %s: %w", filepath.Base(path), err)
		}
		rest, _, _ := cutLastField(data)
		_, index, _ := cutLastField(rest)
		newest = max(newest, fb.GetRootAsTableIndex(index, 0).MaxVersion())
	}
	return newest, nil
}

// verifyTable verifies a table and returns its content.
func verifyTable(path string) ([]byte, error) {
	data, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("%w: the file is missing: %w", storage.ErrDamaged, err)
	}
	if err != nil {
		return nil, fmt.Errorf("storage: verify: %w", err)
	}
	return data, verifyTableData(data)
}

// verifyTableData verifies the index of a table, and each block in the index. A table consists of the blocks, the
// index, the length of the index (4 bytes), the checksum of the index, and the length of this checksum (4 bytes).
func verifyTableData(data []byte) error {
	rest, sum, ok := cutLastField(data)
	if !ok {
		return fmt.Errorf("%w: it is cut short", storage.ErrDamaged)
	}
	blocks, index, ok := cutLastField(rest)
	if !ok || !checksumMatches(index, sum) {
		return fmt.Errorf("%w: the index does not fit its checksum", storage.ErrDamaged)
	}
	return catchPanic("read the index", func() error { return verifyBlocks(blocks, fb.GetRootAsTableIndex(index, 0)) })
}

// verifyBlocks verifies each block. It consists of entries, their checksum, and the length of the checksum (4 bytes).
func verifyBlocks(blocks []byte, index *fb.TableIndex) error {
	var at fb.BlockOffset
	for i := range index.OffsetsLength() {
		if !index.Offsets(&at, i) {
			return fmt.Errorf("%w: the index has no block %d", storage.ErrDamaged, i)
		}
		from, size := uint64(at.Offset()), uint64(at.Len())
		if from+size > uint64(len(blocks)) {
			return fmt.Errorf("%w: block %d is outside of the file", storage.ErrDamaged, i)
		}
		entries, sum, ok := cutLastField(blocks[from : from+size])
		if !ok || !checksumMatches(entries, sum) {
			return fmt.Errorf("%w: block %d does not fit its checksum", storage.ErrDamaged, i)
		}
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
