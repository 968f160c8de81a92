package engine

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"testing"

	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/badger/v4/y"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/verification/hostile"

	"github.com/epaxos/epaxos/storage"
)

// FuzzVerifyTable checks that an invalid index with a valid checksum is detected before Badger reads it.
func FuzzVerifyTable(f *testing.F) {
	db := newDB(f)
	commit(f, db, storage.Write{Key: []byte("key"), Value: []byte("value")})
	must(f, db.Close())
	data, err := verifyTable(table.NewFilename(1, db.opts.Dir))
	if err != nil {
		f.Fatalf("a sound table is refused: %v", err)
	}
	rest, _, _ := cutLastField(data)
	blocks, index, _ := cutLastField(rest)
	f.Add(blocks, index, true)
	f.Add(blocks, index, false)
	f.Add(blocks[:len(blocks)/2], index, true)
	f.Add([]byte{}, []byte{}, true)
	f.Fuzz(func(t *testing.T, blocks, index []byte, seal bool) {
		table := append(bytes.Clone(blocks), index...)
		if seal {
			table = binary.BigEndian.AppendUint32(table, uint32(len(index)))
			var sum []byte
			if s := crc32.Checksum(index, castagnoli); s != 0 {
				sum = binary.AppendUvarint([]byte{2 << 3}, uint64(s))
			}
			table = binary.BigEndian.AppendUint32(append(table, sum...), uint32(len(sum)))
		}
		hostile.CheckAllocations(t, hostile.AllocFactor, len(table), func() {
			if err := verifyTableData(table); err != nil && !errors.Is(err, storage.ErrDamaged) {
				t.Fatalf("violation of integrity: the error is %v, want ErrDamaged", err)
			}
		})
	})
}

// Badger builds a table in memory. With blocks of 4 KiB, its index would repeat each of these keys.
func TestLongKeysDoNotInflateTables(t *testing.T) {
	const entries, keyBytes, valueBytes = 100, 4096, 1900
	builder := table.NewTableBuilder(table.Options{BlockSize: badgerOptions(Options{}, nil).BlockSize})
	defer builder.Close()
	for i := range entries {
		key := fmt.Appendf(nil, "%03d%*s", i, keyBytes-3, "")
		builder.Add(y.KeyWithTs(key, 1), y.ValueStruct{Value: make([]byte, valueBytes)}, 0)
	}
	require.Less(t, len(builder.Finish()), entries*(keyBytes+valueBytes)*6/5)
}
