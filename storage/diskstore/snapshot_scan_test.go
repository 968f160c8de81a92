package diskstore

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
)

// A scan that replaces its iterator sees exactly its snapshot, among older and newer versions and during flushes.
func TestLongScanReleasesFlushedMemoryTables(t *testing.T) {
	const keyBytes = 4000
	const keyCount = 2 * entriesPerIterator / (keyBytes / keyBytesPerEntry)
	s, random := testStore(t, 0), rand.New(rand.NewPCG(1, 1))
	values := make([]string, keyCount) // empty if the key does not exist
	write := func(count int) {
		batch := storage.Batch{Group: []byte("group")}
		for _, i := range random.Perm(keyCount)[:count] {
			w := storage.Write{Key: fmt.Appendf(nil, "%0*d", keyBytes, i), Delete: random.IntN(3) == 0}
			if !w.Delete {
				w.Value = fmt.Append(nil, i, " after ", s.LastGroup())
			}
			values[i], batch.Writes = string(w.Value), append(batch.Writes, w)
		}
		mustSave(t, s, batch)
	}
	for range keyCount / 10 {
		write(20)
	}
	var want, got []string
	for _, value := range values {
		if value != "" {
			want = append(want, value)
		}
	}
	past, err := s.At(s.LastGroup())
	require.NoError(t, err)
	defer past.Close()
	logs, err := filepath.Glob(filepath.Join(s.opts.Dir, "*.mem"))
	require.NoError(t, err)
	isFreed := func() bool { // Badger deletes the log of a memory table with its last reference
		_, err := os.Stat(logs[len(logs)-1])
		return os.IsNotExist(err)
	}

	require.NoError(t, storage.ScanValues(past, nil, nil, func(_, value []byte) error {
		got = append(got, string(value))
		switch {
		case len(got) <= 100: // more than all memory tables can hold
			write(20)
		case len(got) == len(want):
			require.Eventually(t, isFreed, 10*time.Second, time.Millisecond, "violation of boundedness: the table is kept")
		}
		return nil
	}))
	require.Equal(t, want, got)
}
