package diskstore_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore"
)

// FuzzOpen changes or truncates a file of a data directory, including those of Badger. The store must either contain
// all acknowledged data, or return an error about the damage.
func FuzzOpen(f *testing.F) {
	dir, acked := killedStoreDir(f)
	var names []string
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			names = append(names, name)
		}
		return err
	})
	require.NoError(f, err)
	for file := range byte(len(names)) {
		f.Add(file, uint32(0), []byte{}, true)
		f.Add(file, uint32(9), []byte{0x40}, false)
		f.Add(file, uint32(200), []byte{1, 2, 3, 4}, false)
	}
	f.Fuzz(func(t *testing.T, file byte, offset uint32, change []byte, cut bool) {
		damaged := copyDir(t, dir)
		path := filepath.Join(damaged, names[int(file)%len(names)])
		content, err := os.ReadFile(path)
		require.NoError(t, err)
		at := 0
		if len(content) > 0 {
			at = int(offset) % len(content)
		}
		for i := range min(len(change), len(content)-at) {
			content[at+i] ^= change[i]
		}
		if cut {
			content = content[:at]
		}
		require.NoError(t, os.WriteFile(path, content, 0o600))
		if err := openAndCheck(damaged, acked); err != nil && !errors.Is(err, storage.ErrDamaged) &&
			!errors.Is(err, storage.ErrFormat) {
			t.Errorf("violation of durability: %s changed at %d: %v, want ErrDamaged, ErrFormat or no error",
				filepath.Base(path), at, err)
		}
	})
}

// killedStoreDir returns the directory of a killed store with a table and an unflushed log, and the data that it must
// contain.
func killedStoreDir(f *testing.F) (string, expectedContent) {
	f.Helper()
	o := damageOptions(filepath.Join(f.TempDir(), "data"))
	require.NoError(f, diskstore.Create(o))
	acked := newExpectedContent(16)
	var running *diskstore.Store
	for i, b := range acked.batches {
		if i%8 == 0 {
			if running != nil {
				require.NoError(f, running.Close())
			}
			var err error
			running, err = diskstore.Open(o)
			require.NoError(f, err)
		}
		require.NoError(f, running.Save(b))
	}
	killed := filepath.Join(f.TempDir(), "killed")
	require.NoError(f, os.CopyFS(killed, os.DirFS(o.Dir)))
	require.NoError(f, running.Close())
	return killed, acked
}
