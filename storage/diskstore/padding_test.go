package diskstore

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
)

// The time for a compaction depends on the whole keys, so Badger must not fit many more of them into a level because
// they have a common prefix.
func TestCommonPrefixesTakeSpaceInTables(t *testing.T) {
	const keyCount, keyBytes = 1000, 4096
	for _, isDelete := range []bool{false, true} {
		s := testStore(t, 0)
		var batch storage.Batch
		for i := range keyCount {
			batch.Writes = append(batch.Writes, storage.Write{Key: fmt.Appendf(nil, "%0*d", keyBytes, i), Delete: isDelete})
		}
		mustSave(t, s, batch)
		require.NoError(t, s.Close())
		s, err := Open(s.opts)
		require.NoError(t, err)
		defer s.Close()
		require.Greater(t, int(s.db.TableFileBytes()), keyCount*keyBytes/10, "violation of boundedness: a level can hold too many keys")
	}
}

// Padding is no part of the state, whether a write is saved directly or staged and merged.
func TestPaddingChangesNoState(t *testing.T) {
	for _, isStaged := range []bool{false, true} {
		s, want := testStore(t, 0), map[string]string{}
		var old, writes []storage.Write
		var checksum uint64
		for _, keyBytes := range []int{paddedKeyBytesMin - 1, paddedKeyBytesMin, 4096, storage.KeyBytesMax} {
			padding := keyBytes / paddingDivisor
			for i, valueBytes := range []int{0, 1, padding - 1, padding, largeValueBytesMin + 1} {
				key, value := fmt.Appendf(nil, "%0*d", keyBytes, i), strings.Repeat("\x00v", valueBytes)[:valueBytes]
				deleted := bytes.ReplaceAll(key, []byte("0"), []byte("d"))
				old = append(old, storage.Write{Key: deleted, Value: []byte("old")})
				writes = append(writes, storage.Write{Key: key, Value: []byte(value)}, storage.Write{Key: deleted, Delete: true})
				want[string(key)], checksum = value, checksum+storage.EntryHash(key, []byte(value))
			}
		}
		since := mustSave(t, s, storage.Batch{Writes: old, Hold: storage.HoldThis})
		if isStaged {
			require.NoError(t, s.Stage(writes, nil))
			mustSave(t, s, storage.Batch{Merge: true})
		} else {
			mustSave(t, s, storage.Batch{Writes: writes})
		}
		changes := map[string]string{}
		for _, w := range writes {
			changes[string(w.Key)] = string(w.Value)
			if w.Delete {
				changes[string(w.Key)] = "deleted"
			}
		}
		for range 2 {
			require.Equal(t, checksum, s.Checksum())
			wantChanges(t, s, 0, s.LastGroup(), want)
			wantChanges(t, s, since, s.LastGroup(), changes)
			for _, w := range writes {
				value, found, err := s.Get(w.Key)
				require.NoError(t, err)
				require.Equal(t, !w.Delete, found)
				require.Equal(t, string(w.Value), string(value))
			}
			s = compact(t, s)
		}
	}
}

// Existing disks depend on the length of the padding, which is not stored.
func TestPaddedValueOfFormat4(t *testing.T) {
	key := appendStateKey(nil, 1, make([]byte, 263))
	body := append([]byte{0x80, 'v'}, make([]byte, 32)...)
	value, isPointer, err := parseStateValue(key, append(binary.BigEndian.AppendUint32(nil, stateEntryCRC(key, body)), body...))
	require.NoError(t, err)
	require.Equal(t, "v", string(value))
	require.False(t, isPointer)
}
