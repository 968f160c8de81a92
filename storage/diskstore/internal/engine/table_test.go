package engine

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"os"
	"testing"

	"github.com/dgraph-io/badger/v4/table"

	"github.com/epaxos/epaxos/verification/hostile"

	"github.com/epaxos/epaxos/storage"
)

// FuzzVerifyTable checks that an invalid index with a valid checksum is detected before Badger reads it.
func FuzzVerifyTable(f *testing.F) {
	db := newDB(f)
	commit(f, db, storage.Write{Key: []byte("key"), Value: []byte("value")})
	must(f, db.Close())
	data, err := os.ReadFile(table.NewFilename(1, db.opts.Dir))
	must(f, err, verifyTableContent(bytes.NewReader(data), int64(len(data))))
	rest, _, _ := cutLastField(data, 1)
	blocks, index, _ := cutLastField(rest, 1)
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
			err := verifyTableContent(bytes.NewReader(table), int64(len(table)))
			if err != nil && !errors.Is(err, storage.ErrDamaged) {
				t.Fatalf("violation of integrity: the error is %v, want ErrDamaged", err)
			}
		})
	})
}
