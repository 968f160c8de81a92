package diskstore

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
)

// During a save, a read returns the old or the new value of each key, and afterwards the new one. The cache is so small
// that reads fill it while commits change it.
func TestReadWhileSaving(t *testing.T) {
	const keys, rounds = 64, 40
	s := testStore(t, 0)
	s.cache = newKeyCache(0)
	valueOf := func(key, round int) []byte {
		if round == 0 || (key/8+round)%3 == 0 {
			return nil // deleted, in runs
		}
		return bytes.Repeat([]byte{byte(round)}, 1+key%2*largeValueBytesMin)
	}
	check := func(oldest, newest int) {
		scanned := map[int][]byte{}
		require.NoError(t, storage.ScanValues(s, []byte("k"), []byte("l"), func(key, value []byte) error {
			scanned[int(key[1])] = bytes.Clone(value)
			return nil
		}))
		for key := range keys {
			value, _, err := s.Get([]byte{'k', byte(key)})
			require.NoError(t, err)
			allowed := [][]byte{valueOf(key, oldest), valueOf(key, newest)}
			require.Contains(t, allowed, value, "violation of integrity: Get of key %d in round %d", key, newest)
			require.Contains(t, allowed, scanned[key], "violation of integrity: Scan of key %d in round %d", key, newest)
		}
	}
	for round := 1; round <= rounds; round++ {
		var batch storage.Batch
		for key := range keys {
			value := valueOf(key, round)
			batch.Writes = append(batch.Writes, storage.Write{Key: []byte{'k', byte(key)}, Value: value, Delete: value == nil})
		}
		saved := make(chan error, 1)
		go func() { saved <- s.Save(batch) }()
		for len(saved) == 0 {
			check(round-1, round)
		}
		require.NoError(t, <-saved)
		check(round, round)
	}
}
